# A database on a server elsewhere. This environment backs it up and restores it. After a change, repeat install.sh.

name: {{.Environment}}

# Any host with these labels may do that.
hosts: {{list .Labels}}

external:
  url_secret: DATABASE_URL
{{- with .Authority}}
  # The server's certificate must come from this authority.
  authority: |
    {{replace . "\n" "\n    "}}
{{- else}}
  # If a private authority has issued the server's certificate, paste it here:
  # authority: |
  #   -----BEGIN CERTIFICATE-----
{{- end}}

{{template "external backup" .}}
