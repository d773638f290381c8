# Builds the packages of a release, and keeps them as artefacts of the run. It publishes nothing.
# This workflow passes actionlint, but has not run.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  dist:
    strategy:
      fail-fast: false
      matrix:
        # The binary needs a glibc at least as new as the runner's.
        include:
          - { architecture: x86-64, runner: ubuntu-22.04 }
          - { architecture: arm64, runner: ubuntu-22.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: cargo --locked xtask dist --image
        env:
          BUILDER: docker
      - uses: actions/upload-artifact@v4
        with:
          name: portcullis-${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error
