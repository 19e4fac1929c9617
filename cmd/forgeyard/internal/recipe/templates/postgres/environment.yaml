# Where PostgreSQL runs. After a change, repeat install.sh.

name: {{.Environment}}

# It runs on one of the hosts with these labels, and stays there.
hosts: {{list .Labels}}

# Only the fleet's own machines and their containers reach this port.
listen: private:{{.Port}}

# Keep --auth-host. Other containers may seem to connect from 127.0.0.1, for which PostgreSQL otherwise asks no password.
env: {POSTGRES_INITDB_ARGS: --auth-host=scram-sha-256}

{{$off := "# "}}{{if .Repository}}{{$off = ""}}# Each hour, restic copies a dump into this repository.
{{- else}}# The database has no backup. Fill in these lines, and run install.sh with a file that has the three secrets.{{end}}
{{$off}}backup:
{{$off}}  repository: {{printf "%q" (or .Repository "s3:https://s3.example.org/backups/db")}}
{{$off}}  cron: "0 * * * *"
{{$off}}  keep: {last: 10, hourly: 24, daily: 30}
{{$off}}  drill: true   # restores the newest snapshot beside the server each week
{{$off}}  secrets: [{{.BackupSecrets}}]
