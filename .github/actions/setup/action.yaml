name: Set up the build
description: Installs Rust and Go and restores the build caches.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version: "1.26"
        cache: false
    - name: Install the Rust toolchain from rust-toolchain.toml
      shell: bash
      run: rustup toolchain install
    - name: Choose the cache directory
      shell: bash
      run: echo "PILOTHOUSE_CACHE=$RUNNER_TEMP/pilothouse" >> "$GITHUB_ENV"
    - name: Restore the upstream binaries and compiled dependencies
      uses: actions/cache@v4
      with:
        path: ${{ runner.temp }}/pilothouse
        key: build-${{ hashFiles('tests/support/upstream/**') }}-${{ hashFiles('Cargo.lock', 'rust-toolchain.toml') }}
        restore-keys: |
          build-${{ hashFiles('tests/support/upstream/**') }}-
          build-
