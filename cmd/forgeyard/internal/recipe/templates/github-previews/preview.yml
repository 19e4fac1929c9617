# Gives each pull request a preview of {{.Environment}}, and erases that when the request is closed. A fork gets none.
# The repository needs the secret FORGEYARD_PREVIEW_TOKEN{{if not .Console}} and the variable FORGEYARD_CA_BASE64{{end}}.
name: preview
on:
  pull_request:
    types: [opened, synchronize, reopened, closed]
permissions:
  contents: read
concurrency: preview-{{"${{ github.event.number }}"}}
jobs:
  preview:
    if: github.event.pull_request.head.repo.full_name == github.repository && github.actor != 'dependabot[bot]'
    {{.Runner}}   # The runner needs the server's processor.
    environment:   # The request shows this address.
      name: preview
      url: {{"${{ steps.preview.outputs.url }}"}}
    steps:
      - if: github.event.action != 'closed'
        uses: actions/checkout@v5
      - if: github.event.action != 'closed'
        run: docker build -t {{.Image}} .
      - id: preview
        env:
          PREVIEW: {{.Project}}/pr-{{"${{ github.event.number }}"}}
          ACTION: {{"${{ github.event.action }}"}}
          FORGEYARD_ENDPOINTS: {{printf "%q" .Endpoints}}
          FORGEYARD_TOKEN: {{"${{ secrets.FORGEYARD_PREVIEW_TOKEN }}"}}
{{- if not .Console}}
          FORGEYARD_CA_BASE64: {{"${{ vars.FORGEYARD_CA_BASE64 }}"}}
{{- end}}
        run: |
          {{replace .Download "\n" "\n          "}}if [ "$ACTION" = closed ]; then exec ./forgeyard env delete "$PREVIEW" --preview{{.Trust}}; fi
          url=$(./forgeyard ship "$PREVIEW" --preview --image {{.Image}}{{.Trust}} --timeout 40m)
          echo "url=$url" >>"$GITHUB_OUTPUT"
