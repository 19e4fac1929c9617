# A database in the fleet's Patroni. This environment backs it up and restores it. After a change, repeat install.sh.

name: {{.Environment}}

# Any host with these labels may do that.
hosts: {{list .Labels}}

external:
  url_secret: DATABASE_URL
  disk: /var/lib/postgresql   # a restore does not fill it, because the fleet's own database is there too

{{template "external backup" .}}
