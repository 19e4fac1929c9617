# This is the start of every script for Redis. redis-cli reads the password from REDISCLI_AUTH.
dir=$1 socket=$2

fail() { echo "error: $*" >&2; exit 1; }
redis() { redis-cli -s "$socket" "$@"; }

# await_server waits until Redis has read its files.
await_server() {
	tries=0
	until answer=$(redis ping 2>&1) && [ "$answer" = PONG ]; do
		case $answer in
		*LOADING*) sleep 1 ;;
		*) [ $((tries += 1)) -le 10 ] && sleep 1 || fail "Redis does not answer at $socket: $answer" ;;
		esac
	done
}

