# The .deb and .rpm packages, which .ci/dist builds in the folder of an archive.
# They have no scripts and no units. A fleet runs its own copy of the binary, so a package neither starts, upgrades nor stops one.
name: forgeyard
version: ${VERSION}
version_schema: none
arch: ${ARCH}
platform: linux
section: admin
maintainer: ${MAINTAINER}
homepage: https://github.com/forgeyard/forgeyard
license: Apache-2.0
description: |-
  Deploy applications to your own servers
  Forgeyard tests, releases and deploys applications, with HTTPS, backups and
  rollbacks. This package starts nothing; begin with forgeyard init --server.

# A server that has Docker gets no Podman, because Docker's firewall rules would cut Podman's containers off.
overrides:
  deb:
    recommends: [postgresql, podman | docker.io | docker-ce | moby-engine, restic, sqlite3, ca-certificates, iproute2]
  rpm:
    recommends: [postgresql-server, (podman or docker-ce or moby-engine), restic, sqlite, ca-certificates, iproute]

contents:
  - {src: forgeyard, dst: /usr/bin/forgeyard}
  - {src: completions/forgeyard.bash, dst: /usr/share/bash-completion/completions/forgeyard}
  - {src: completions/forgeyard.fish, dst: /usr/share/fish/vendor_completions.d/forgeyard.fish}
  - {src: completions/forgeyard.zsh, dst: /usr/share/zsh/vendor-completions/_forgeyard, packager: deb}
  - {src: completions/forgeyard.zsh, dst: /usr/share/zsh/site-functions/_forgeyard, packager: rpm}
  - {src: README.md, dst: /usr/share/doc/forgeyard/README.md}
  - {src: docs, dst: /usr/share/doc/forgeyard/docs, type: tree}
  - {src: ../copyright, dst: /usr/share/doc/forgeyard/copyright, packager: deb}
  - {src: ../changelog.gz, dst: /usr/share/doc/forgeyard/changelog.gz, packager: deb}
  - {src: ../lintian-overrides, dst: /usr/share/lintian/overrides/forgeyard, packager: deb}
  - {src: LICENSE, dst: /usr/share/doc/forgeyard/LICENSE, type: license, packager: rpm}
  - {src: licenses, dst: /usr/share/doc/forgeyard/licenses, type: tree}
