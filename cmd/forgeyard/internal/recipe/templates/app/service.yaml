# How the application runs. Keep this file in Git; forgeyard ship puts it into each release.

# An archive beside this file, or a registry's name. The flag --image of ship takes precedence.
# Without that flag, ship refuses this image once a newer one is live.
# To deploy a change of this file with the live image: forgeyard ship {{.Environment}} --keep-image
image: {{printf "%q" .Image}}

{{$in := ""}}{{if .Worker}}{{$in = "    "}}processes:
  # It runs in the same image, and gets no requests.
  worker:
    run: {{printf "%q" .Worker}}
  web:
{{end -}}
{{if .Port -}}
{{$in}}# The port on which the image listens, on 0.0.0.0.
{{$in}}port: {{.Port}}
{{- else -}}
{{$in}}# The image must listen on 0.0.0.0, at the one port that it exposes or at $PORT. Otherwise name its port:
{{$in}}# port: 3000
{{- end}}

{{if .Health -}}
{{$in}}# A new version gets visitors once this path answers with 2xx or 3xx.
{{$in}}health: {http: {{printf "%q" .Health}}}
{{- else -}}
{{$in}}# A new version gets visitors once / answers with a status below 500. If it has a path for that, write {http: /up} instead.
{{$in}}health: {front_page: true}
{{- end}}

# The folders of the image that the proxy serves itself, by the prefix of their URLs.
{{if .Static}}static:{{range $prefix, $path := .StaticPaths}}
  {{printf "%q" $prefix}}: {{print "image:" $path | printf "%q"}}{{end}}{{else}}# static: {/assets/: "image:/app/public/assets"}{{end}}

proxy:
  # Text is compressed with gzip or zstd, unless the application has compressed it.
  compress: true
  # Browsers may keep static files for a year, if their names change with their content:
  # cache_control: "max-age=31536000, immutable"

# The variables whose values are stored secrets. Set each before you ship: forgeyard secret set NAME --env {{.Environment}}
{{if .Database}}secrets: [DATABASE_URL]{{else}}# secrets: [API_KEY]{{end}}

# The folders that outlast a deployment. Whatever else the container writes is lost.
{{if .Volumes}}volumes:{{range $name, $path := .VolumePaths}}
  {{printf "%q" $name}}: {{printf "%q" $path}}{{end}}{{else}}# volumes: {uploads: /app/uploads}{{end}}

# A command that runs once before each new version starts, such as a migration:
# before: [./manage, migrate]
# It is stopped after this time, which is 5m by default:
# timeout: 30m
