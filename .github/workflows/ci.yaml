name: CI

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 105
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # A job that times out is cancelled and saves no cache, so this step times out first.
      - name: Run the checks
        timeout-minutes: 90
        run: sudo --preserve-env env "PATH=$PATH" PILOTHOUSE_FROM_SOURCE=false bash .ci/run
      - uses: ./.github/actions/save-cache
        if: ${{ !cancelled() && env.CACHE_KEY }}

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the toolchain
        run: rustup toolchain install
      - name: Build the command
        run: cargo install --debug --locked --path bin/pilothouse
      - name: Check that it starts, and that `up` asks for Linux
        run: |
          pilothouse list
          test "$(pilothouse up 2>&1 | grep -c 'needs Linux')" = 1

  site:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Build the documentation and check its links
        run: cargo --locked xtask site
