name: tools
description: Add the other languages to the Rust image. The checks install everything else themselves

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v7
      with:
        node-version: 26
    - uses: actions/setup-go@v7
      with:
        go-version: "1.27"
        cache: false
    - uses: stCarolas/setup-maven@v5
      with:
        maven-version: 3.10.3
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        rustup component add clippy rustfmt
        apt-get update -q

        tools=$RUNNER_TEMP/tools
        micromamba create --yes --quiet --prefix "$tools" --channel conda-forge "python=$(cat .python-version)" openjdk=25
        echo "$tools/bin" >>"$GITHUB_PATH"

        # GCC has a prefix of its own and the image as its sysroot, so that it finds Debian's headers and libraries.
        gcc=$RUNNER_TEMP/gcc
        micromamba create --yes --quiet --prefix "$gcc" --channel conda-forge gxx_impl_linux-64=16
        for name in cc gcc c++ g++; do
          printf '#!/bin/sh\nexec %s --sysroot=/ "$@"\n' "$gcc/bin/x86_64-conda-linux-gnu-$name" >"$tools/bin/$name"
          chmod +x "$tools/bin/$name"
        done
