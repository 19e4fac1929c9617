# Runs make nightly and govulncheck each night, and before each release.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    # The tests install Debian's packages, and create namespaces as root. Their containers cannot be stored on overlayfs,
    # and get no limits below a cgroup that has processes, as the root of a private cgroup namespace does.
    container:
      image: debian:12
      options: --privileged --cgroupns host --init --shm-size 2g --volume /tmp --volume /var/tmp --volume /var/lib/containers
    steps:
      - run: apt-get update && apt-get install -y --no-install-recommends build-essential bzip2 ca-certificates curl git npm procps rsyslog sudo
      # The runner's AppArmor applies in a privileged container too. It confines rsyslogd by its path, and rootless containers by a setting.
      - run: |
          mv /usr/sbin/rsyslogd /usr/local/sbin && ln -s /usr/local/sbin/rsyslogd /usr/sbin
          sysctl -e -w kernel.apparmor_restrict_unprivileged_userns=0
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0   # the tests of upgrades build the released commits
          persist-credentials: false
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@v6
        with:
          go-version: oldstable   # the older of the two versions that get security fixes, in its newest patch
          cache: false   # no result may come from an earlier run
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: env -u GITHUB_SHA make nightly   # ship would record that commit in the tests' releases
  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: oldstable   # the older of the two versions that get security fixes, in its newest patch
      - run: make vulncheck
