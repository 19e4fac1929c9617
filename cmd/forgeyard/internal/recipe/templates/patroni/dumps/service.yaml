# Each hour one host dumps the roles and each database into a restic repository. A failure reaches your chat.

# pg_dump reads PGPASSWORD itself, so the password appears in no process's arguments.
secrets: [PGPASSWORD, RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]

tasks:
  dump:
    cron: "20 * * * *"
    timeout: 45m
    # restic stores no snapshot if pg_dump fails. -Z0 leaves the compression to restic, which then uploads only what has changed.
    # Each file has snapshots of its own. The application's is named stdin, and comes last. The fleet has its own backup.
    run: |
      export PGHOST="$DB_HOST" PGPORT="$DB_PORT"
      store() { restic backup --host {{.Name}} --stdin-filename "$1" --stdin-from-command -- sh -c "$2" </dev/null || failed="$failed $1"; }
      failed=''
      restic unlock || exit
      others=$(psql -XAtc "SELECT datname FROM pg_database WHERE NOT datistemplate AND datallowconn
        AND datname <> current_database() AND pg_get_userbyid(datdba) <> 'forgeyard_owner'") || exit
      store roles.sql 'pg_dumpall --roles-only --no-role-passwords -l "$PGDATABASE"'
      while IFS= read -r other; do
        export other
        [ -z "$other" ] || store "$(printf %s "$other" | tr / _).dump" 'PGDATABASE=$other pg_dump -Fc -Z0'
      done <<END
      $others
      END
      store stdin 'pg_dump -Fc -Z0'
      # Every dump stays for a week, because it may be the last one from before a harmful migration.
      restic forget --host {{.Name}} --keep-within 7d --keep-last 10 --keep-daily 30 --prune || exit
      [ -z "$failed" ] || { echo "not dumped:$failed; if $PGUSER may not read it, set PGUSER and PGPASSWORD to a role that may" >&2; exit 1; }
