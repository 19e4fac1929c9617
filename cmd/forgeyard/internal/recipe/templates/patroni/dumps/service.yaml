# Each hour one host dumps the application's database into a restic repository. A failure reaches your chat.

# pg_dump reads PGPASSWORD itself, so the password appears in no process's arguments.
secrets: [PGPASSWORD, RESTIC_PASSWORD, AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY]

tasks:
  dump:
    cron: "20 * * * *"
    timeout: 45m
    # restic stores no snapshot if pg_dump fails. -Z0 leaves the compression to restic, which then uploads only what has changed.
    run: >-
      restic unlock &&
      restic backup --host {{.Name}} --stdin-from-command -- pg_dump -h "$DB_HOST" -p "$DB_PORT" -Fc -Z0 &&
      restic forget --keep-hourly 24 --keep-daily 30 --prune
