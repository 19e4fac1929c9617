# This script loads some rows of the dump on its standard input into the database $2. The other arguments select them.
# No trigger fires, because the rows to which a foreign key points may have changed since the dump.
export PGDATABASE="$2" PGOPTIONS="$overrides -c session_replication_role=replica"
shift 2
pg_restore -w --data-only -d '' "$@"
cat >/dev/null # pg_restore stops reading after the last table that it needs.
