# Gives each merge request a preview of {{.Environment}}, and erases that when the request is closed. A fork gets none.
# The project needs the masked variable FORGEYARD_PREVIEW_TOKEN{{if not .Console}} and the variable FORGEYARD_CA_BASE64{{end}}, not protected.
.preview:
  needs: []
{{- if eq .Architecture "arm64"}}
  {{.Runner}}   # The runner needs the server's processor. Outside gitlab.com, name a runner of your own.
{{- end}}
  image: docker:28
  rules:
    - if: $CI_MERGE_REQUEST_IID && $CI_MERGE_REQUEST_SOURCE_PROJECT_ID == $CI_PROJECT_ID
  resource_group: preview-$CI_MERGE_REQUEST_IID
  variables:
    PREVIEW: {{.Project}}/mr-$CI_MERGE_REQUEST_IID
    FORGEYARD_ENDPOINTS: {{printf "%q" .Endpoints}}
  before_script:
    - apk add curl
    - |
      export FORGEYARD_TOKEN="$FORGEYARD_PREVIEW_TOKEN"
      {{replace .Download "\n" "\n      "}}./forgeyard version

preview:
  extends: .preview
  services: [docker:28-dind]
  script:
    - docker build -t {{.Image}} .
    - url=$(./forgeyard ship "$PREVIEW" --preview --image {{.Image}}{{.Trust}} --timeout 40m)
    - echo "PREVIEW_URL=$url" >preview.env
  artifacts: {reports: {dotenv: preview.env}}
  environment: {name: preview/$CI_MERGE_REQUEST_IID, url: $PREVIEW_URL, on_stop: erase-preview}

erase-preview:
  extends: .preview
  when: manual
  allow_failure: true
  variables: {GIT_STRATEGY: none}
  script:
    - ./forgeyard env delete "$PREVIEW" --preview{{.Trust}}
  environment: {name: preview/$CI_MERGE_REQUEST_IID, action: stop}
