# This is the start of each script that runs in a container of the old server. $1 names the database, or is empty for
# the one that the image has created.
set -eu
export PGCLIENTENCODING=UTF8 PGCONNECT_TIMEOUT=20 PGAPPNAME=forgeyard
superuser=${POSTGRES_USER:-postgres}
main=${POSTGRES_DB:-$superuser}
database=${1:-$main}
# Override what ALTER DATABASE or ALTER ROLE may have set for the application.
overrides='-c client_min_messages=error -c statement_timeout=0 -c lock_timeout=0 -c standard_conforming_strings=on
	-c idle_in_transaction_session_timeout=0 -c default_transaction_read_only=off'

fail() { echo "$*" >&2; exit 1; }
on_source() { PGUSER=$superuser PGPASSWORD=${POSTGRES_PASSWORD:-} PGDATABASE=$database PGOPTIONS=$overrides "$@"; }
ask_source() { on_source psql -XAtqw -v ON_ERROR_STOP=1 "$@"; }

