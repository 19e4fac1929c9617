# Publishes the archives and packages of make dist for a tag such as v0.10.0, once nightly.yml and server.yml have passed on it.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
permissions:
  contents: read
jobs:
  nightly:
    uses: ./.github/workflows/nightly.yml
    with:
      seed: "1"   # a release repeats known draws; finding new faults is the job of the nightly runs
  server:
    uses: ./.github/workflows/server.yml
  publish:
    needs: [nightly, server]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          check-latest: true   # the newest patch has the security fixes
          cache: false   # a release is built from the sources alone
      - run: make dist VERSION="${GITHUB_REF_NAME#v}"
      - env:
          GH_TOKEN: ${{ github.token }}
          PRERELEASE: ${{ contains(github.ref_name, '-') }}
        run: gh release create "$GITHUB_REF_NAME" bin/dist/* --verify-tag --generate-notes --prerelease="$PRERELEASE"
