# refill.sh and remove.sh read this file.

# The copy of the application gets production's values of these secrets. List only those that it needs to read the copied data.
# After you have removed a name, give the copy another value, because it keeps the one that it has.
shared_secrets=(SECRET_KEY_BASE SALT)

# These are the copies, each after those that it uses, and their originals. The last one is the application.
copies=(blog-db/trial queue/trial blog/trial)
declare -A original_of=(
	[blog-db/trial]=blog-db/live
	[queue/trial]=queue/live
	[blog/trial]=blog/live
)

# The fleet is the right one if the original has this domain. The copies are complete if it uses exactly these environments.
original_domain='blog.example.org'
original_uses='blog-db/live queue/live'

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

exists() { grep -qxF "environment/$1" <<<"$environments"; }

# check_fleet refuses to go on if the name of a copy belongs to an environment that is no such copy.
check_fleet() {
	command -v forgeyard >/dev/null || fail "the program forgeyard is not in PATH; nothing was changed"
	environments=$(forgeyard env list -o name)
	local copy settings
	for copy in "${copies[@]}"; do
		exists "$copy" || continue
		settings=$(forgeyard env settings "$copy")
		grep -qxF "copy_of: ${original_of[$copy]}" <<<"$settings" ||
			fail "$copy exists in this fleet, and is not a copy of ${original_of[$copy]}; nothing was changed." \
				"Check the fleet with forgeyard env list, or give the recipe another name"
	done
}

# stop_copies stops the application first.
stop_copies() {
	local i
	for ((i = ${#copies[@]} - 1; i >= 0; i--)); do
		exists "${copies[i]}" || continue
		echo "== stopping ${copies[i]}"
		quietly forgeyard env stop "${copies[i]}" --yes --wait
	done
}
