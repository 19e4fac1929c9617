# Builds the image of each push to {{or .Branch "the default branch"}}, and ships it to {{.Environment}}.
# The project needs {{if .Console}}the variable FORGEYARD_TOKEN,{{else}}the variables FORGEYARD_TOKEN and FORGEYARD_CA_BASE64, both{{end}} masked and protected.
ship:
  stage: {{.Stage}}   # It starts when the earlier stages have passed, so keep your tests in one of those.
{{- if eq .Architecture "arm64"}}
  {{.Runner}}   # The runner needs the server's processor. Outside gitlab.com, name a runner of your own.
{{- end}}
  image: docker:28
  services: [docker:28-dind]
  rules:
    - if: $CI_COMMIT_BRANCH == {{if .Branch}}{{printf "%q" .Branch}}{{else}}$CI_DEFAULT_BRANCH{{end}}
  resource_group: {{.Environment}}   # one at a time, so that each version gets its whole watch
  variables:
    FORGEYARD_ENDPOINTS: {{printf "%q" .Endpoints}}
  before_script: [apk add curl]
  script:
    - docker build -t {{.Image}} .
    - |
      {{replace .Script "\n" "\n      "}}
