// This file tests the expansion of a matrix, and common spellings of YAML.

package runfile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func read(t *testing.T, text string) File {
	t.Helper()
	f, err := Read("f.yaml", strings.NewReader(text))
	require.NoError(t, err)
	return f
}

func TestMatrixAppliesIncludeAndExcludeEntries(t *testing.T) {
	f := read(t, `
jobs:
  test:
    matrix:
      go: [1.20, 1.26]
      os: [linux, mac]
      exclude: [{go: 1.20, os: mac}]
      include: [{os: linux, flags: -race}, {go: tip, os: linux, unstable: true}]
    image: golang:${{ matrix.go }}
    allow_failure: ${{ matrix.unstable }}
    run: go test {{matrix.flags}}
    outputs: [{name: o, path: "out-${{ matrix.go }}-${{ matrix.os }}"}]
  ship: {needs: test, run: make}
release: {project: app, files: test/o}`)
	names := []string{"test (1.20, linux)", "test (1.26, linux)", "test (1.26, mac)", "test (tip, linux, true)"}
	jobs := f.Spec.Jobs
	require.Equal(t, names, jobs[4].Needs)
	require.Equal(t, []string{"golang:1.20", "go test -race", "go test "}, []string{jobs[0].Image, jobs[1].Run, jobs[2].Run})
	require.Equal(t, map[string]string{"MATRIX_GO": "1.26", "MATRIX_OS": "mac"}, jobs[2].Env)
	require.Equal(t, []bool{false, true}, []bool{jobs[0].AllowFailure, jobs[3].AllowFailure})
	require.Equal(t, "test (1.26, mac)/o", f.Build.Release[0].Files[2])

	f = read(t, `jobs: {t: {matrix: {n: [1, 2]}, run: make, outputs: [{name: r, path: r.xml}]}, ship: {needs: t, run: make}}`)
	require.Equal(t, []string{"t (1)", "t (2)"}, f.Spec.Jobs[2].After)
	require.Contains(t, f.Notes[0], "all leave an output at r.xml")
}

func TestParserPreservesShellSyntaxInYAMLValues(t *testing.T) {
	job := read(t, `
jobs:
  - name: é
    env: {EMPTY: , NOT: ! x}
    cache: $HOME/.npm/
    steps:
      - ! grep -q FIXME main.c
      - &again ! test -e core
      - {name: é, run: ! false}
      - *again
      - echo hi! # it's fine`).Spec.Normalized().Jobs[0]
	var scripts []string
	for _, s := range job.Steps {
		scripts = append(scripts, s.Argv[2])
	}
	require.Equal(t, []string{"! grep -q FIXME main.c", "! test -e core", "! false", "! test -e core", "echo hi!"}, scripts)
	require.Equal(t, map[string]string{"EMPTY": "", "NOT": "! x"}, job.Env)
	require.Equal(t, []string{"~/.npm"}, job.Cache)
}

func TestParserExplainsYAMLMistakes(t *testing.T) {
	const job = "jobs:\n  - name: a\n    steps:\n      - make\n"
	for text, want := range map[string]string{
		job + `      - echo "Result: fine"`:                           `f.yaml:5:9: steps: YAML reads a step that contains ": "`,
		job + `      - ! grep "a: b" f`:                               "f.yaml:5:9: ",
		job + `      - ! [ -f core ]`:                                 `f.yaml:5:9: YAML drops the "!"`,
		job + `      - [ -f core ]`:                                   "f.yaml:5:9: steps: YAML reads a step that starts with [",
		job + "      - [ -f core ] && exit 1\n      - make":           "; YAML reads the first character",
		job + "      - \"$CC\" main.c\n      - make":                  "single quotes",
		job + `      - git commit -m "fix #12"`:                       `f.yaml:5:9: YAML reads " #" as the start of a comment`,
		job + "      - make\n     - make\n      - make":               "f.yaml:6: ",
		job + "    needs: [a,\n      b]\n    labels: [x\n    env: {}": "f.yaml:7: ",
		job + "    timeout: *short":                                   "f.yaml:5: unknown anchor",
		job + "    outputs: dist":                                     "expected a list (lines that begin with -",
		job + "    when: {branch: main}":                              "use the key `only`",
		job + "    cache: [/var/cache]":                               "f.yaml:5:13: jobs[0].cache[0]",
		job + "    image: dir:/etc":                                   "not a valid image reference",
		job + "    matrix: {a: [1]}\n    image: x${{ matrix.b }}":     `f.yaml:6:12: the matrix has no key "b"`,
		job + "    matrix: {a: [1], exclude: [{a: 1}]}":               "the combinations give 0 jobs",
		job + "    matrix: {a: [1, 1]}":                               `give the same job name, "a (1)"`,
		job + "concurrency: ci-$BRANCH":                               "not a build variable",
		"on: [push]\njobs:\n  b:\n    runs-on: x\n    steps: [make]":  "a file of GitHub Actions",
		"build:\n  script: [!reference [.setup, script]]":             "a file of GitLab CI",
		"steps:\n  build:\n    image: gcc\n    commands: [make]":      "a file of Woodpecker",
		"steps:\n  - command: make":                                   "a file of Buildkite",
	} {
		_, err := Read("f.yaml", strings.NewReader(text))
		require.ErrorContains(t, err, want, text)
	}
}
