# Where the application runs. Keep this file in Git. To apply a change to the version that is live:
#   forgeyard env set {{.SettingsFile}} && forgeyard env deploy {{.Environment}} --wait-for-watch
# To apply it together with a new image:
#   forgeyard ship {{.Environment}} --settings {{.SettingsFile}} --image IMAGE

name: {{.Environment}}

# It runs on every host that has all these labels.
hosts: {{list .Labels}}

# Each name gets a certificate, so its DNS records must point at the hosts.
domains: {{list .Domains}}

# Variables that are not secret:
# env: {LOG_LEVEL: info}
{{- if .Database}}

# Its containers reach this environment under the host name db.
uses: {db: {{.Database}}}
{{- end}}
{{- if .Repository}}

# Each hour, restic copies the volumes into this repository. The secrets never reach the application.
backup:
  repository: {{printf "%q" .Repository}}
  cron: "10 * * * *"
  keep: {last: 10, hourly: 24, daily: 30}
  drill: true   # checks the newest snapshot each week, if it has SQLite databases
  secrets: [BACKUP_RESTIC_PASSWORD, BACKUP_AWS_ACCESS_KEY_ID, BACKUP_AWS_SECRET_ACCESS_KEY]
{{- end}}
