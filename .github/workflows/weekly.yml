name: weekly

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        set: [kafka, tables, console, deploy, upgrade, deep]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The checks install Debian packages, and create network namespaces and containers.
    container:
      image: rust:1.95-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade check builds earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: cargo install --locked just
      - run: just long ${{ matrix.set }}
