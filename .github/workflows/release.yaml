name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yaml

  trial:
    uses: ./.github/workflows/trial.yaml

  claims:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
      # MinIO comes from conda-forge.
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - name: Check the README's claims
        run: sudo --preserve-env env "PATH=$PATH" cargo --locked xtask test --suite release

  release:
    needs: [ci, trial, claims]
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    permissions:
      contents: write # to create the GitHub release
      packages: write # to push the images and the chart
      id-token: write # to sign without a stored key
    env:
      GH_TOKEN: ${{ github.token }}
    # This job restores no build cache, so that no other workflow can influence a release.
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: sigstore/cosign-installer@v4.0.0
      - name: Install the build tools
        run: |
          rustup toolchain install
          rustup target add aarch64-unknown-linux-gnu
          sudo apt-get update
          sudo apt-get install --yes --no-remove buildah skopeo g++-aarch64-linux-gnu
      - name: Check that the tag is the version of the workspace
        run: test "$GITHUB_REF_NAME" = "v$(cargo pkgid --package pilothouse | sed 's/.*[#@]//')"
      - name: Log in to the registry
        run: echo "$GH_TOKEN" | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
      - name: Build and push
        run: >-
          cargo --locked xtask release --check-sizes --registry "ghcr.io/${GITHUB_REPOSITORY,,}" --architecture amd64,arm64
          --source-url "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME"
      - name: Sign the images, the chart and the checksums
        working-directory: target/dist
        run: |
          xargs cosign sign --yes < digests.txt
          cosign sign-blob --yes --bundle SHA256SUMS.sigstore.json SHA256SUMS
      - name: Publish the files
        run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes target/dist/*
      - name: Check that the packages are public
        run: |
          while read -r reference; do
            skopeo inspect --raw --no-creds "docker://${reference%%[:@]*}@${reference#*@}" > /dev/null ||
              echo "::warning::Cannot read $reference without a login. Make its package public."
          done < target/dist/digests.txt
