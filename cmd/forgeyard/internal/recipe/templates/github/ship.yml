# Builds the image of each push to {{.Branch}}, and ships it to {{.Environment}} once the repository's other workflows have passed.
# The repository needs the secret FORGEYARD_TOKEN{{if not .Console}} and the variable FORGEYARD_CA_BASE64{{end}}.
name: ship
on:
  push:
    branches: [{{printf "%q" .Branch}}]
permissions:
  contents: read
concurrency: {{.Environment}}   # one at a time, so that each version gets its whole watch
jobs:
  # This job waits for each workflow that runs on a push to this branch, including those that you add later. If a filter of
  # paths has kept one from running for this commit, its previous run counts.
  tests:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    permissions: {actions: read, contents: read}
    steps:
      - uses: actions/checkout@v5
        with: {sparse-checkout: .github}
      - env:
          IGNORED_WORKFLOWS: ""   # the files that need not pass, such as "docs.yml codeql.yml"
          GH_TOKEN: {{"${{ github.token }}"}}
        run: |
          waiting=true
          while $waiting; do
            sleep 10
            runs=$(curl -sSf --retry 5 --max-time 60 --oauth2-bearer "$GH_TOKEN" -G --data-urlencode "branch=$GITHUB_REF_NAME" \
              "$GITHUB_API_URL/repos/$GITHUB_REPOSITORY/actions/runs?event=push&per_page=100")
            # A list that lacks this very run is not up to date.
            newest=$(jq -r --argjson own "$GITHUB_RUN_ID" '.workflow_runs | select(any(.id == $own))
              | map(select(.head_sha == env.GITHUB_SHA or .id < $own)) | group_by(.path)[] | max_by(.id)
              | "\(if .status == "completed" then .conclusion else "pending" end) \(.html_url) \(.path | split("@")[0])"' <<<"$runs")
            [ -n "$newest" ] || continue
            waiting=false
            while read -r result url file; do
              # Skip a deleted workflow, one that waits as this one does, and an ignored one.
              if [ ! -e "$file" ] || grep -q IGNORED_WORKFLOWS "$file" || [[ " $IGNORED_WORKFLOWS " == *" ${file##*/} "* ]]; then continue; fi
              echo "$file: $result, $url"
              case $result in
                success | skipped | neutral) ;;
                pending) waiting=true ;;
                *) echo "::error::$file has not passed, so nothing is deployed. Push a fix, or run it and then this workflow again." \
                  "If it is not a test, add ${file##*/} to IGNORED_WORKFLOWS."; exit 1 ;;
              esac
            done <<<"$newest"
          done
  ship:
    needs: tests
    {{.Runner}}   # The runner needs the server's processor.
    steps:
      - uses: actions/checkout@v5
      - run: docker build -t {{.Image}} .
      - env:
          FORGEYARD_ENDPOINTS: {{printf "%q" .Endpoints}}
          FORGEYARD_TOKEN: {{"${{ secrets.FORGEYARD_TOKEN }}"}}
{{- if not .Console}}
          FORGEYARD_CA_BASE64: {{"${{ vars.FORGEYARD_CA_BASE64 }}"}}
{{- end}}
        run: |
          {{replace .Script "\n" "\n          "}}
