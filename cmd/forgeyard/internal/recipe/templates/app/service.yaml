# How the application runs. Keep this file in Git; forgeyard ship puts it into each release.

# An archive beside this file, or a registry's name. The flag --image of ship takes precedence.
# Without that flag, ship refuses this image once a newer one is live.
image: {{printf "%q" .Image}}

{{if .Port -}}
# The port on which the image listens, on 0.0.0.0.
port: {{.Port}}
{{- else -}}
# The image must listen on 0.0.0.0:$PORT. If its port is fixed, name it:
# port: 3000
{{- end}}

# A new version gets visitors once this path answers with 2xx or 3xx. Without a path, it only has to accept connections.
{{if .Health}}health: {http: {{printf "%q" .Health}}}{{else}}# health: {http: /up}{{end}}

# Text is compressed with gzip or zstd, unless the application has compressed it.
proxy: {compress: true}

# The variables whose values are stored secrets. Set each before you ship: forgeyard secret set NAME --env {{.Environment}}
{{if .Database}}secrets: [DATABASE_URL]{{else}}# secrets: [API_KEY]{{end}}

# The folders that outlast a deployment. Whatever else the container writes is lost.
{{if .Volumes}}volumes:{{range $name, $path := .VolumePaths}}
  {{printf "%q" $name}}: {{printf "%q" $path}}{{end}}{{else}}# volumes: {uploads: /app/uploads}{{end}}

# A command that runs once before each new version starts, such as a migration:
# before: [./manage, migrate]
