#!/bin/bash
# check.sh ADDRESS new|existing|update [OS-RELEASE]
#
# Refuses a machine that the settings do not fit, and changes nothing. install.sh runs it on all machines before it sets up any.
set -euo pipefail
cd "$(dirname "$0")"
address=$1 mode=$2

refuse() {
	echo "$address: $*" >&2
	exit 1
}

# require_system FILE requires that an os-release file describes Debian 13.
require_system() {
	local ID='' VERSION_ID='' PRETTY_NAME=''
	[ ! -r "$1" ] || eval "$(grep -E '^(ID|VERSION_ID|PRETTY_NAME)=' "$1")"
	[ "$ID $VERSION_ID" = "debian 13" ] || refuse "this machine has ${PRETTY_NAME:-an unknown system}, and the recipe needs Debian 13," \
		"for its PostgreSQL 17 and Patroni 4. Use machines with Debian 13, or a managed PostgreSQL"
}

# require_package NAME VERSION REASON requires at least that version: the installed one, or else the one that apt would install.
require_package() {
	local found
	found=$(LC_ALL=C apt-cache policy "$1" | awk '/^  (Installed|Candidate):/ && $2 != "(none)" && !seen++ { print $2 }')
	[ -n "$found" ] || refuse "apt knows no package $1. Run this there: sudo apt-get update"
	dpkg --compare-versions "$found" ge "$2" || refuse "$1 has the version $found, and the recipe needs $2 or later, because $3." \
		"Remove any hold or pin of it, and run this there: sudo apt-get update && sudo apt-get install $1"
}

. ./passwords.sh
read_passwords ../secrets/passwords.env

major=$(sed -n 's|^ *bin_dir: *["'\'']*/usr/lib/postgresql/\([0-9]*\)/bin.*|\1|p' patroni.yml)
[ -n "$major" ] || refuse "patroni.yml needs a line such as bin_dir: /usr/lib/postgresql/17/bin"

# A cluster whose machines have moved on to a later Debian can still renew its certificate.
[ "$mode" = update ] || require_system "${3:-/etc/os-release}"
require_package patroni 4 "Patroni 3 reads synchronous_mode: quorum as off, so that a failover would lose acknowledged rows"
require_package "postgresql-$major" 17 "HAProxy cannot encrypt its connections to an older server"
require_package etcd-server 3.4 "the etcdctl of older versions uses another API"
