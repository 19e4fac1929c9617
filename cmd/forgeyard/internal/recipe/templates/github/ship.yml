# Builds the image of each push to {{.Branch}}, and ships it to {{.Environment}}.
# The repository needs the secret FORGEYARD_TOKEN and the variable FORGEYARD_CA_BASE64.
name: ship
on:
  push:
    branches: [{{printf "%q" .Branch}}]
permissions:
  contents: read
concurrency: {{.Environment}}   # one at a time, so that each version gets its whole watch
jobs:
  ship:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - run: docker build -t {{.Image}} .
      - env:
          FORGEYARD_ENDPOINTS: {{printf "%q" .Endpoints}}
          FORGEYARD_TOKEN: {{"${{ secrets.FORGEYARD_TOKEN }}"}}
          FORGEYARD_CA_BASE64: {{"${{ vars.FORGEYARD_CA_BASE64 }}"}}
        run: |
          {{replace .Script "\n" "\n          "}}
