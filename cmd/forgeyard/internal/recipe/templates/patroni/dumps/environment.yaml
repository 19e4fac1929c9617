# Where the dumps run. Each of these hosts needs restic 0.17 and pg_dump 17, or later versions.

name: dumps/production
hosts: [{{range $i, $l := .Labels}}{{if $i}}, {{end}}{{printf "%q" $l}}{{end}}]
uses: {db: patroni/production}
env:
  PGUSER: "{{.Name}}"
  PGDATABASE: "{{.Name}}"
  RESTIC_REPOSITORY: {{printf "%q" .Repository}}

# Deploy while one host is absent. There is no process to watch.
rollout: {absent: 1, watch: 0s}
