#!/usr/bin/env bash
# Installs PostgreSQL, Patroni, etcd and HAProxy over ssh. It needs sudo without a password on each machine.
#
#   install.sh new               sets up all machines for the first time
#   install.sh replace ADDRESS   sets up an empty machine that has the address of a lost one
#   install.sh update            copies a changed patroni.yml or certificate to all machines, and restarts nothing
#
# To renew the certificate, delete secrets/server.pem, repeat the following command, and run install.sh update:
#
#   forgeyard recipe patroni --name {{.Name}} --address {{.Servers "" ""}} --label {{join .Labels ","}} --dumps {{.Repository}}
set -euo pipefail
cd "$(dirname "$0")"

addresses=({{join .Addresses " "}})

fail() {
	echo "install.sh: $*" >&2
	exit 1
}

# run_on ADDRESS SCRIPT MODE runs a script of the folder machine there. The secrets travel through standard input, and the authority's key stays here.
run_on() {
	tar -c machine proxy/ca.crt secrets/server.pem secrets/passwords.env |
		ssh "$1" "dir=\$(mktemp -d) && trap 'rm -r \$dir' EXIT && tar -x -C \$dir && sudo bash \$dir/machine/$2 $1 $3"
}

# check MODE ADDRESS... refuses to go on unless the recipe fits all these machines.
check() {
	local address
	for address in "${@:2}"; do
		run_on "$address" check.sh "$1" || fail "$address cannot be set up; nothing was changed on any machine"
	done
}

# set_up ADDRESS MODE installs or updates one machine.
set_up() {
	echo "== $1"
	run_on "$1" setup.sh "$2"
}

# etcd_member ADDRESS ARGUMENT... runs etcdctl member there.
etcd_member() {
	ssh -n -o ConnectTimeout=10 "$1" sudo etcdctl --endpoints "https://$1:2379" \
		--cacert /etc/etcd/ca.crt --cert /etc/etcd/server.pem --key /etc/etcd/server.pem member "${@:2}"
}

# state_of ADDRESS prints "used" if that machine has etcd's data, and otherwise "empty". It fails if ssh or sudo does.
state_of() {
	ssh -n "$1" "sudo sh -c 'if [ -e /var/lib/etcd/{{.Name}}/member ]; then echo used; else echo empty; fi'"
}

# replace ADDRESS exchanges the lost member of etcd for a new one. Patroni then copies the databases by itself.
replace() {
	local new=$1 state other members id
	[[ " ${addresses[*]} " == *" $new "* ]] || fail "$new is not one of ${addresses[*]}; give the new machine the address of the lost one"
	state=$(state_of "$new")
	[ "$state" = empty ] || fail "$new has etcd's data in /var/lib/etcd/{{.Name}}, so it is not a new machine; nothing was changed"
	check existing "$new"

	for other in "${addresses[@]}"; do
		if [ "$other" != "$new" ] && members=$(etcd_member "$other" list); then
			id=$(awk -F', ' -v url="https://$new:2380" '$4 == url { print $1 }' <<<"$members")
			[ -z "$id" ] || etcd_member "$other" remove "$id"
			etcd_member "$other" add "$new" --peer-urls "https://$new:2380" >/dev/null
			set_up "$new" existing
			return
		fi
	done
	fail "etcd answers on no other machine; nothing was changed"
}

# await_standbys waits up to five minutes until all machines but the primary stream from it.
await_standbys() {
	local list=(ssh -n "${addresses[0]}" sudo timeout 30 patronictl -c /etc/patroni/config.yml list) deadline=$((SECONDS + 300))
	echo "== waiting for the standbys"
	until [ "$("${list[@]}" 2>/dev/null | grep -c 'Quorum Standby.*streaming')" = $((${#addresses[@]} - 1)) ]; do
		[ $SECONDS -lt $deadline ] || fail "they do not stream yet; look at the firewalls, and at: journalctl -u etcd -u patroni"
		sleep 3
	done
	"${list[@]}"
}

[ -r secrets/server.pem ] && [ -r secrets/passwords.env ] || fail "the folder secrets is incomplete; restore it from your password manager"
. machine/passwords.sh
read_passwords secrets/passwords.env || fail "nothing was changed"

case "${1:-} $#" in
"new 1")
	check new "${addresses[@]}"
	# Setting a machine up restarts its PostgreSQL, so a repeated command leaves a cluster that has a primary alone.
	members=$(ssh -n "${addresses[0]}" sudo timeout 30 patronictl -c /etc/patroni/config.yml list 2>/dev/null) || true
	for address in "${addresses[@]}"; do
		state=$(state_of "$address")
		if [[ $members == *Leader* && $state == used ]]; then echo "== $address is set up already"; else set_up "$address" new; fi
	done
	await_standbys
	;;
"replace 2")
	replace "$2"
	echo "The new standby now copies the databases. Follow it there with: sudo patronictl -c /etc/patroni/config.yml list"
	;;
"update 1")
	check update "${addresses[@]}"
	for address in "${addresses[@]}"; do set_up "$address" update; done
	;;
*)
	fail "usage: install.sh new | replace ADDRESS | update"
	;;
esac
