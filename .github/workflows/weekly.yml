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
        # The campaign has a job of its own, because the whole release set may exceed the time limit.
        steps: [kafka, tables, console, deploy, upgrade, deep, campaign, release --skip campaign]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The checks install Debian packages, and create network namespaces and containers.
    container:
      image: rust:1.100-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade check builds earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: .ci/long ${{ matrix.steps }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: long-${{ strategy.job-index }}
          path: target/long
