# The application's database in Patroni. This environment backs it up and restores it.
# After a change, repeat forgeyard fleet adopt.

name: database/production

# Any host with these labels may do that, through its own HAProxy.
hosts: [{{range $i, $l := .Labels}}{{if $i}}, {{end}}{{printf "%q" $l}}{{end}}]
uses: {db: patroni/production}

external:
  url_secret: DATABASE_URL
  disk: /var/lib/postgresql   # a restore does not fill it, because the fleet's own database is there too

{{template "external backup" .}}
