# A copy of {{.Original.Name}}. After a change, repeat refill.sh, or keep the copy's data with:
#   forgeyard env set {{.File}} && forgeyard env deploy {{.Name}} --wait

name: {{.Name}}

# The scripts change only environments with this mark. A copy needs no backup.
copy_of: {{.Original.Name}}

hosts: {{list .Labels}}
{{- with .Original.Service}}
service: {{printf "%q" .}}
{{- end}}
{{if .Domain}}
# The name gets a certificate, so its DNS records must point at the hosts.
domains: [{{printf "%q" .Domain}}]
{{- with .Original.TLS}}
tls: {{.}}
{{- end}}
{{- else}}
listen: {{printf "%q" .Listen}}
{{- end}}
{{- if .IsApplication}}

# Visitors need the password in {{.PasswordFile}}, with any user name.
access: {password_secret: SITE_PASSWORD}

# Workers and scheduled tasks may send mail or charge cards, and the copy has real customers' data. true turns them on.
background: false
{{- end}}
{{- with .Uses}}

uses:{{range $name, $used := .}}
  {{$name}}: {{$used}}{{end}}
{{- end}}
{{- with .Original.Limits}}

limits:{{range $name, $limits := .}}
  {{$name}}: {{limits $limits}}{{end}}
{{- end}}
{{- if or .Env .Withheld}}

{{if .Withheld}}# Give the variables in comments values of their own. The original's may be its addresses or credentials.
{{end}}env:{{range $name, $value := .Env}}
  {{printf "%q" $name}}: {{printf "%q" $value}}{{end}}{{range .Withheld}}
  # {{.}}: ""{{end}}
{{- end}}
