name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        command: ["test --full", "interop", "dist", "audit"]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The tests of the last release take it from history.
          fetch-depth: 0
      - uses: ./.github/actions/prepare
      - if: matrix.command == 'interop'
        run: sudo apt-get update && sudo apt-get install -y buildah pgbouncer postgresql
      # Network namespaces, mounts and control groups need root.
      - run: sudo --preserve-env env PATH="$PATH" HOME="$HOME" cargo --locked xtask ${{ matrix.command }}
