# A tag such as v0.2.0 builds the release files and attaches them to a draft release. A manual run only builds them.
# The image is also pushed if the repository has the variable IMAGE (REGISTRY/NAME) and the secrets REGISTRY_USER and REGISTRY_PASSWORD.
name: release

on:
  push:
    tags: ["v[0-9]*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 90
    env:
      ARCH: ${{ matrix.arch }}
      RUSTUP_TOOLCHAIN: "1.100"
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - name: Build the static binary and the Debian package
        env:
          TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
        # The package needs the builder's C library or a later one, so the build runs in a container of Ubuntu 22.04.
        run: |
          docker run --rm --user "$(id -u):$(id -g)" --volume "$PWD:/source" --workdir /source \
            --volume "$(rustc --print sysroot):/toolchain:ro" --env PATH=/toolchain/bin:/usr/bin:/bin --env HOME=/tmp \
            buildpack-deps:jammy tools/package/release "${TAG#v}"
      - name: Build the image, and check that its broker starts
        run: |
          docker build --tag "raftline:$ARCH" target/package/image
          docker run --detach --name broker "raftline:$ARCH" broker --dev
          docker exec broker raftline cluster health --wait --timeout 60
          docker save "raftline:$ARCH" | gzip >"target/package/release/raftline-image-$ARCH.tar.gz"
      - name: Build the development image, and check that its broker starts
        run: |
          sudo apt-get update -q && sudo apt-get install -y -q busybox-static
          docker build --tag "raftline-dev:$ARCH" "$(tools/package/dev-image target/package/image/bin/raftline)"
          docker run --detach --name dev "raftline-dev:$ARCH"
          docker exec dev raftline cluster health --wait --timeout 60
      - uses: actions/upload-artifact@v7
        with:
          name: release-${{ matrix.arch }}
          path: target/package/release
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: release-*
          path: release
          merge-multiple: true
      - name: Package the Helm chart
        run: helm package tools/package/chart --destination release
      - name: Push the image
        if: vars.IMAGE != ''
        env:
          IMAGE: ${{ vars.IMAGE }}
          REGISTRY_USER: ${{ secrets.REGISTRY_USER }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: |
          tag=$IMAGE:${GITHUB_REF_NAME#v}
          docker login "${IMAGE%%/*}" --username "$REGISTRY_USER" --password-stdin <<<"$REGISTRY_PASSWORD"
          for arch in amd64 arm64; do
            docker load --input "release/raftline-image-$arch.tar.gz"
            docker tag "raftline:$arch" "$tag-$arch"
            docker push "$tag-$arch"
          done
          docker buildx imagetools create --tag "$tag" "$tag-amd64" "$tag-arm64"
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          (cd release && sha256sum -- *) >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes release/* SHA256SUMS
