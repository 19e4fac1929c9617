# Where Redis runs. After a change, repeat install.sh.

name: {{.Environment}}

# It runs on one of the hosts with these labels, and stays there.
hosts: {{list .Labels}}

# Only the fleet's own machines and their containers reach this port.
listen: private:{{.Port}}

{{$off := "# "}}{{if .Repository}}{{$off = ""}}# Each hour, restic copies its dump into this repository.
{{- else}}# Redis has no backup. To add one, fill in these lines, and run install.sh with a file that has the three secrets.{{end}}
{{$off}}backup:
{{$off}}  repository: {{printf "%q" (or .Repository "s3:https://s3.example.org/backups/redis")}}
{{$off}}  cron: "20 * * * *"
{{$off}}  keep: {last: 10, hourly: 24, daily: 30}
{{$off}}  drill: true   # restores the newest snapshot beside the server each week
{{$off}}  secrets: [{{.BackupSecrets}}]
