name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suite:
    runs-on: ubuntu-24.04
    timeout-minutes: 345
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - test --suite chart --long
          - test --suite smoke --kubernetes 1.38
          - test --suite local
          - test --suite hosted
          - test --suite release
          - test --suite install
          - test --suite macos
          - test --suite local --long
          - test --suite hosted --long -- --ignored
          - explore --duration 1h
          - explore --duration 1h --hosted
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          # The compatibility tests build an earlier commit.
          fetch-depth: 0
      - uses: ./.github/actions/setup
      # The object stores, Traefik and the Rust library for macOS come from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      # A job that times out is cancelled and saves no cache, so this step times out first.
      - name: Run the tests
        timeout-minutes: 330
        env:
          ARGUMENTS: ${{ matrix.arguments }}
        run: |
          read -ra arguments <<< "$ARGUMENTS"
          sudo --preserve-env env "PATH=$PATH" cargo --locked xtask "${arguments[@]}"
      - uses: ./.github/actions/save-cache
        if: ${{ !cancelled() && env.CACHE_KEY }}
