#!/usr/bin/env bash
# Starts PostgreSQL as blog-db/live, stores its URL as the secret DATABASE_URL of blog/live, and takes its first backup.
#
#   install.sh [FILE]   FILE has RESTIC_PASSWORD, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, for the backups
#
# Repeat it after a failure, or after a change of the files beside it. It never changes a password that the fleet has.
set -euo pipefail

here=$(dirname "$0") keys=${1:-}
database=blog-db/live application=blog/live

fail() {
	echo "${0##*/}: $*" >&2
	exit 1
}

# quietly COMMAND... shows the command's output only if it fails.
quietly() {
	local output
	output=$("$@" 2>&1) || fail "$output"
}

# url_escape TEXT prints the text with a percent sequence for each character that could have a meaning in a URL.
url_escape() {
	local LC_ALL=C i character
	for ((i = 0; i < ${#1}; i++)); do
		character=${1:i:1}
		case $character in
		[A-Za-z0-9._~-]) printf %s "$character" ;;
		*) printf %%%02X "'$character" ;;
		esac
	done
}

# read_password prints the password without what an editor may have added. Drivers disagree about characters outside ASCII.
read_password() {
	local LC_ALL=C text
	text=$(tr '\0' '\1' <"$here/secrets/password")
	text=${text#$'\xef\xbb\xbf'}
	while [[ $text == *[$'\r\n'] ]]; do text=${text%?}; done
	[[ -n $text && $text != *[![:print:]]* ]] ||
		fail "$here/secrets/password must be one line of ASCII letters, digits and punctuation; nothing was changed"
	printf %s "$text"
}

password=''
[ ! -e "$here/secrets/password" ] || password=$(read_password)
command -v forgeyard >/dev/null || fail "the program forgeyard is not in PATH; nothing was changed"
[ -z "$keys" ] || [ -r "$keys" ] || fail "$keys cannot be read; nothing was changed"
forgeyard env status $application >/dev/null || fail "create $application first, with forgeyard ship or forgeyard env set; nothing was changed"

echo "== storing the settings and the secrets of $database"
forgeyard env set "$here/environment.yaml" --keep-protections >/dev/null
stored=$(forgeyard secret list --env $database -o name 2>&1) || fail "the secrets of $database cannot be listed: $stored"

if [ -z "$keys" ] && grep -q '^backup:' "$here/environment.yaml" && ! grep -qx secret/RESTIC_PASSWORD <<<"$stored"; then
	fail "the backups need a password and the bucket's keys; name the file that has them, as in: $0 backup.env"
fi

# PostgreSQL keeps the password of its first start. That secret is stored last, so an interrupted run stores both again.
if grep -qx secret/POSTGRES_PASSWORD <<<"$stored"; then
	echo "$database has a password already, so $here/secrets/password is not used"
else
	[ -n "$password" ] || fail "$here/secrets/password is missing; repeat forgeyard recipe postgres, which writes a new one"
	forgeyard secret set DATABASE_URL --env $application <<<"postgres://postgres:$(url_escape "$password")@db:5442/postgres"
	# The command would warn that no process gets this secret, because the release that names it is shipped only below.
	quietly forgeyard secret set POSTGRES_PASSWORD --env $database <<<"$password"
fi

echo "== starting $database"
forgeyard ship $database --service "$here/service.yaml" --commit none

if [ -n "$keys" ]; then
	echo "== backing up $database"
	forgeyard env backup $database --init --secrets "$keys"
fi
