#!/usr/bin/env bash
# Starts Redis as queue/live, and restarts blog/live with the host name redis and the secret REDIS_URL.
#
#   install.sh [FILE]   FILE has RESTIC_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, if Redis has a backup
#
# Repeat it after a failure, or after a change of the files beside it. It never changes a password that the fleet has.
set -euo pipefail

here=$(dirname "$0") keys=${1:-}
redis=queue/live application=blog/live

# This is the application's file. It gets the entry for Redis too, because ship --settings would otherwise remove that again.
application_file=$here/'../production.yaml'

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# quietly COMMAND... shows the command's output only if it fails.
quietly() {
	local output
	output=$("$@" 2>&1) || fail "$output"
}

# section KEY prints the lines below a top-level key of the YAML on standard input, without quotes.
section() { sed -n "/^$1:/,/^[a-z]/s/^  //p" | tr -d "\"'"; }

# live_version ENV prints the version that an environment runs, or nothing.
live_version() {
	forgeyard env status "$1" -o yaml | section live | sed -n '/^action: stop$/,$d; s/^version: //p'
}

# read_password FILE prints a password without what an editor may have added. It needs no escaping in a URL or a configuration file.
read_password() {
	local LC_ALL=C text
	[ -r "$1" ] || fail "$1 is missing; repeat the recipe, which writes a new one"
	text=$(tr '\0' '\1' <"$1" | tr -d '\r')
	text=${text#$'\xef\xbb\xbf'}
	[[ $text =~ ^[A-Za-z0-9._~-]+$ ]] || fail "$1 must be one line of letters, digits and . _ ~ -; nothing was changed"
	printf %s "$text"
}

# add_use adds Redis to uses in the YAML on standard input. It fails unless it knows the form of that YAML.
add_use() {
	awk -v name="$application" -v entry="redis: $redis" '
		{ eol = sub(/\r$/, "") ? "\r" : "" }
		in_block && match($0, /^ +[a-z"\047]/) { print substr($0, 1, RLENGTH - 1) entry eol; in_block = 0; added = 1 }
		$0 ~ "^(\357\273\277)?name: +[\"\047]?" name "[\"\047]? *(#.*)?$" { named = 1 }
		/^["\047]?uses|^<<|^\.\.\./ { found = 1 }
		/^uses: *(#.*)?$/ { in_block = 1; print $0 eol; next }
		/^uses: *[{]/ { added = sub(/[{] *[}]/, "{" entry "}") || sub(/[{]/, "{" entry ", ") }
		/^[a-z]/ { in_block = 0 }
		{ print $0 eol }
		END { if (!found) print "uses: {" entry "}" eol; exit !named || found && !added }'
}

password=''
[ ! -e "$here/secrets/password" ] || password=$(read_password "$here/secrets/password")
command -v forgeyard >/dev/null || fail "the program forgeyard is not in PATH; nothing was changed"
[ -z "$keys" ] || [ -r "$keys" ] || fail "$keys cannot be read; nothing was changed"
settings=$(forgeyard env settings $application) || fail "create $application first, with forgeyard ship or forgeyard env set; nothing was changed"
used=$(section uses <<<"$settings" | sed -n 's/^redis: //p')
[ "${used:-$redis}" = $redis ] || fail "$application already uses $used under the name redis; nothing was changed"

echo "== storing the settings and the secrets of $redis"
forgeyard env set "$here/environment.yaml" --keep-protections >/dev/null
stored=$(forgeyard secret list --env $redis -o name 2>&1) || fail "the secrets of $redis cannot be listed: $stored"

if [ -z "$keys" ] && grep -q '^backup:' "$here/environment.yaml" && ! grep -qx secret/RESTIC_PASSWORD <<<"$stored"; then
	fail "the backups need a password and the bucket's keys; name the file that has them, as in: $0 backup.env"
fi

# The password is stored last, so an interrupted run stores both secrets again.
if grep -qx secret/REDISCLI_AUTH <<<"$stored"; then
	echo "$redis has a password already, so $here/secrets/password is not used"
else
	[ -n "$password" ] || fail "$here/secrets/password is missing; repeat forgeyard recipe redis, which writes a new one"
	quietly forgeyard secret set REDIS_URL --env $application <<<"redis://:$password@redis:6379/0"
	quietly forgeyard secret set REDISCLI_AUTH --env $redis <<<"$password"
fi

echo "== starting $redis"
forgeyard ship $redis --service "$here/service.yaml" --commit none

if [ -n "$keys" ]; then
	echo "== backing up $redis"
	forgeyard env backup $redis --init --secrets "$keys"
fi

echo "== connecting $application"
if grep -qsE "^[^#]*redis[\"']?: +[\"']?$redis" "$application_file"; then
	reminder=''
elif [ -w "$application_file" ] && edited=$(add_use <"$application_file"); then
	printf '%s\n' "$edited" >"$application_file"
	reminder="$application_file now has redis: $redis under uses. Commit it, because ship --settings with an older file removes that entry."
else
	reminder="Add redis: $redis under uses in the file of $application, because ship --settings removes an entry that the file lacks."
fi

# The stored settings are edited, because the file may be older. The name must resolve before a process gets the URL.
if [ -z "$used" ]; then
	settings=$(forgeyard env settings $application | add_use)
	quietly forgeyard env set - <<<"$settings"
fi
variables=$(forgeyard env var list $application -o name)
if [ -n "$(live_version $application)" ] && ! grep -qx REDIS_HOST <<<"$variables"; then
	forgeyard env deploy $application --wait-for-watch
fi
[ -z "$reminder" ] || echo "$reminder"

# With the URL and no way to Redis, the application would fail its visitors. A host notices a new rule within some seconds.
for _ in {1..10}; do
	status=$(forgeyard env status $application -o json)
	blocked=$(grep -o -m 1 'a firewall may be in the way: uses\.redis [^"]*' <<<"$status") || break
	sleep 1
done
[ -z "$blocked" ] || fail "$blocked; then repeat this script, which has not passed REDIS_URL to $application yet"
forgeyard env var set $application --stored-secret REDIS_URL
