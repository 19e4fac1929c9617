#!/usr/bin/env bash
# Creates blog/trial, a private copy of blog/live, or replaces its data and its version.
# Each copy gets the version that its original runs now, and the original's newest backup. Whatever the copy had is set aside.
#
# Repeat it after a failure, or after a change of the files beside it. It changes only environments that are marked with copy_of.
set -euo pipefail

here=$(dirname "$0")
. "$here/copies.sh"
[ $# = 0 ] || fail "it takes no arguments; nothing was changed"
application=${copies[-1]}
production=${original_of[$application]}
declare -A version_of secrets_of port_of

# read_password FILE prints a password without what an editor may have added. It needs no escaping in a URL or a configuration file.
read_password() {
	local LC_ALL=C text
	[ -r "$1" ] || fail "$1 is missing; repeat the recipe, which writes a new one"
	text=$(tr '\0' '\1' <"$1" | tr -d '\r')
	text=${text#$'\xef\xbb\xbf'}
	[[ $text =~ ^[A-Za-z0-9._~-]+$ ]] || fail "$1 must be one line of letters, digits and . _ ~ -; nothing was changed"
	printf %s "$text"
}

file_of() { echo "$here/${1/\//-}.yaml"; }
secrets_file_of() { echo "$here/secrets/${1/\//-}.env"; }
password_file_of() { echo "$here/secrets/${1/\//-}.password"; }
password_of() { read_password "$(password_file_of "$1")"; }

# has ENV KEY reports whether the stored settings of an environment have a key.
has() {
	local settings
	settings=$(forgeyard env settings "$1") || exit
	grep -q "^$2:" <<<"$settings"
}

# store COPY NAME VALUE stores a secret, and notes that the copy's processes need it.
store() {
	quietly forgeyard secret set "$2" --env "$1" <<<"$3"
	secrets_of[$1]+=" $2"
}

# check_file refuses a file that describes another environment, or that connects the copy to an original.
check_file() {
	local copy=$1 file text original
	file=$(file_of "$copy")
	text=$(LC_ALL=C sed $'s/^\xef\xbb\xbf//; s/#.*//; s/["\'\r]//g; s/[ \t]*$//; s/:[ \t][ \t]*/: /' "$file")
	grep -qxF "name: $copy" <<<"$text" && grep -qxF "copy_of: ${original_of[$copy]}" <<<"$text" ||
		fail "$file needs the lines name: $copy and copy_of: ${original_of[$copy]}; nothing was changed"
	[ "$copy" != "$application" ] || { grep -q '^access:' <<<"$text" && ! grep -qix 'access: none' <<<"$text"; } ||
		fail "$file needs an access rule, because the copy has production's data; nothing was changed"
	text=$(grep -vE '^(copy_of|follow):' <<<"$text" | tr -cs 'a-z0-9._/-' '\n')
	for original in "${original_of[@]}"; do
		! grep -qxF "$original" <<<"$text" || fail "$file names $original, which a copy must not use; nothing was changed"
	done
}

check_originals() {
	local copy original settings uses
	for copy in "${copies[@]}"; do
		original=${original_of[$copy]}
		exists "$original" || fail "this fleet has no $original; nothing was changed. Check the fleet with forgeyard env list"
		version_of[$copy]=$(live_version "$original")
		[ -n "${version_of[$copy]}" ] || fail "$original runs no version that could be copied; nothing was changed"
		secrets_of[$copy]=$(forgeyard env status "$original" -o yaml | section secrets | sed 's/^- //')
	done
	settings=$(forgeyard env settings "$production")
	[ -z "$original_domain" ] || grep -qxF -e "- $original_domain" <<<"$(section domains <<<"$settings")" ||
		fail "$production of this fleet does not serve $original_domain; nothing was changed." \
			"If this is the right fleet, correct original_domain in $here/copies.sh"
	uses=$(section uses <<<"$settings" | sed 's/.*: //' | LC_ALL=C sort -u | paste -sd' ')
	[ "$uses" = "$original_uses" ] ||
		fail "$production uses ${uses:-nothing}, but these files were written for ${original_uses:-nothing}; nothing was changed." \
			"Bring the file of $production up to date, move $here/*.sh and $(file_of "$application") away, and repeat forgeyard recipe staging"
}

# store_secrets stores the generated secrets last, so that no file can give the copy the address of production's database.
store_secrets() {
	local copy name
	for copy in "${copies[@]}"; do
		if grep -qsE '^[^#]*=' "$(secrets_file_of "$copy")"; then
			quietly forgeyard secret import "$(secrets_file_of "$copy")" --env "$copy"
		fi
	done
	for name in "${shared_secrets[@]}"; do
		[[ $name != DATABASE_URL && $name != REDIS_URL ]] || fail "$name leads to production's data; remove it from shared_secrets in $here/copies.sh"
		forgeyard env exec "$production" -- sh -c "printf %s \"\${$name:?}\"" </dev/null | quietly forgeyard secret set "$name" --env "$application" ||
			fail "$name was not copied from $production; remove it from $here/copies.sh, and write its value into $(secrets_file_of "$application")"
		secrets_of[$application]+=" $name"
	done
	store blog-db/trial POSTGRES_PASSWORD "$(password_of blog-db/trial)"
	store queue/trial REDISCLI_AUTH "$(password_of queue/trial)"
	store blog/trial DATABASE_URL "postgres://postgres:$(password_of blog-db/trial)@db:${port_of[blog-db/trial]}/postgres"
	store blog/trial REDIS_URL "redis://:$(password_of queue/trial)@redis:${port_of[queue/trial]}/0"
	quietly forgeyard secret set SITE_PASSWORD --env "$application" <<<"$(password_of "$application")"
}

check_secrets() {
	local copy=$1 stored name missing=()
	stored=$(forgeyard secret list --env "$copy" -o name 2>&1) || fail "the secrets of $copy cannot be listed: $stored"
	for name in ${secrets_of[$copy]}; do
		grep -qxF "secret/$name" <<<"$stored" || missing+=("$name")
	done
	[ ${#missing[@]} != 0 ] || return 0
	echo "${original_of[$copy]} gets secrets that $copy lacks: ${missing[*]}" >&2
	echo "Write a value for each into $(secrets_file_of "$copy"), as NAME=value. Use test keys for mail and payments." >&2
	[ "$copy" != "$application" ] || echo "If a key must decrypt the copied data, add its name to shared_secrets in $here/copies.sh instead." >&2
	fail "nothing was started or stopped; repeat this script afterwards"
}

home_of() { forgeyard env status "$1" -o yaml | section data | sed -n 's/^home: //p'; }

# choose_home puts a copy on the host of its original, if it could run on several or its own host is gone.
# Naming a copy's own host again lets it start after its volumes have been deleted or lost.
choose_home() {
	local copy=$1 hosts home
	hosts=$(forgeyard env status "$copy" -o yaml | section hosts | awk '/^- name: / { name = $3 } /^  present: / { print name, $2 }')
	home=$(home_of "$copy")
	[ -n "$home" ] || [ "$(wc -l <<<"$hosts")" -gt 1 ] || return 0
	grep -qxF "$home true" <<<"$hosts" || home=$(home_of "${original_of[$copy]}")
	[ -z "$home" ] || quietly forgeyard env home "$copy" "$home" --yes
}

# fill starts a copy. A backup may be older than the last migration, which only a deployment runs.
fill() {
	local copy=$1 original=${original_of[$1]} version=${version_of[$1]} names
	local deploy=(forgeyard env deploy "$copy" "$version" --yes --wait)
	local restore=(forgeyard env restore "$copy" --from "$original" --version "$version" --yes)
	names=$(printf '%s\n' ${secrets_of[$copy]} | sort -u | paste -sd,)
	[ -z "$names" ] || quietly forgeyard env var set "$copy" --stored-secret "$names"
	choose_home "$copy"
	if ! has "$original" backup; then
		echo "== starting $copy without files of $original, which has no backup"
		"${deploy[@]}"
		return
	fi
	echo "== filling $copy from the backup of $original"
	if has "$copy" uses; then # Migrate its database first.
		"${deploy[@]}"
		"${restore[@]}"
	elif [ "$copy" = "$application" ]; then # Its database is in a volume.
		"${restore[@]}"
		quietly forgeyard env stop "$copy" --yes --wait
		"${deploy[@]}"
	else
		"${restore[@]}"
	fi
}

for copy in "${copies[@]}"; do check_file "$copy"; done
for copy in blog-db/trial queue/trial blog/trial; do password_of $copy >/dev/null; done
check_fleet
check_originals

echo "== storing the settings and the secrets"
for copy in "${copies[@]}"; do
	quietly forgeyard env set "$(file_of "$copy")" --keep-protections
	port_of[$copy]=$(forgeyard env settings "$copy" | sed -n 's/^listen: .*:\([0-9]*\).*/\1/p')
done
store_secrets
for copy in "${copies[@]}"; do check_secrets "$copy"; done

stop_copies
fill blog-db/trial
fill queue/trial
# The keys of its last run would refer to rows that the copy no longer has.
has queue/live backup || quietly forgeyard env exec queue/trial -- redis-cli -e -s /data/redis.sock flushall
fill blog/trial

echo
left_out=$(LC_ALL=C comm -23 <(forgeyard env var list "$production" -o name 2>/dev/null) <(forgeyard env var list "$application" -o name 2>/dev/null))
[ -z "$left_out" ] || echo "The copy lacks these variables of $production:" $left_out
for copy in "${copies[@]}"; do
	forgeyard env status "$copy" -o yaml | section data | sed -n 's/^[ -]*path: /Delete these earlier files of a copy on its host: /p'
done
settings=$(forgeyard env settings "$application")
grep -qx 'background: true' <<<"$settings" || echo "Its workers and scheduled tasks are off."
domain=$(section domains <<<"$settings" | sed -n '1s/^- //p')
address=${domain:+https://$domain}
echo "$application runs at ${address:-http://127.0.0.1:${port_of[$application]}}." \
	"Sign in with any name, and the password in $(password_file_of "$application")"
