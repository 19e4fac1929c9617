# Follows docs/server.md on Ubuntu, with the package and the official images of PostgreSQL and Redis, each night and before each release.
name: server
on:
  schedule:
    - cron: "47 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  guide:
    strategy:
      fail-fast: false
      matrix:
        runtime: [docker, podman]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: '1.27'
          check-latest: true   # the newest patch has the security fixes
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - name: Build the package, the certificate authority and the bucket
        run: |
          make dist TARGETS=linux/amd64 FORMATS=deb
          go build -o bin/dist github.com/letsencrypt/pebble/v2/cmd/pebble
          .ci/ensure-conda minio minio-server also
          cp "${XDG_CACHE_HOME:-$HOME/.cache}/forgeyard/conda/minio/bin/minio" bin/dist
      - name: Remove the runner's PostgreSQL and Podman, which are not Ubuntu's
        run: |
          sudo apt-get update
          sudo apt-get install -y busybox-static nftables
          sudo DEBIAN_FRONTEND=noninteractive apt-get purge -y '?installed ?name(^postgresql)' podman buildah skopeo golang-github-containers-common
          sudo rm -rf /var/lib/postgresql /etc/postgresql /etc/containers /usr/local/bin/{podman,crun,runc,pasta} /usr/local/{lib,libexec}/podman
      - name: Remove Docker with its firewall rules, so that the package brings Podman
        if: matrix.runtime == 'podman'
        run: |
          sudo apt-get purge -y '?installed ?name(^docker)' '?installed ?name(^moby)' '?installed ?name(^containerd)'
          sudo nft flush ruleset
      - run: .ci/server-guide --disposable-machine bin/dist
