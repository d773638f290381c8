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
        include:
          - { architecture: x86-64, runner: ubuntu-24.04 }
          - { architecture: arm64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # The binary needs a glibc at least as new as this one's, 2.35. The image also takes its libraries from here.
    container: ubuntu:22.04
    timeout-minutes: 360
    defaults:
      run:
        shell: bash
    steps:
      # Without git, the checkout would have no commit for `portcullis version`. Docker's client uses the runner's daemon.
      - name: Install the build tools
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update
          apt-get upgrade -y
          apt-get install -y --no-install-recommends build-essential ca-certificates curl docker-buildx docker.io git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          curl --proto '=https' --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --profile minimal --default-toolchain none
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: rustup toolchain install && rustup component add llvm-tools
      - run: cargo --locked xtask dist --pgo --image
        env:
          BUILDER: docker
      - uses: actions/upload-artifact@v4
        with:
          name: portcullis-${{ matrix.architecture }}
          path: target/dist
          if-no-files-found: error
