// These tests cover run files in every format and spelling, and the errors for invalid ones.

package runfile

import (
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func TestEveryFileFormatParsesToTheSameRunSpecification(t *testing.T) {
	want := model.RunSpec{Name: "ci", Jobs: []model.JobSpec{
		{Name: "a", Argv: []string{"sleep", "1"}, Env: map[string]string{"PORT": "8080", "GO": "1.20", "CI": "true"}, Timeout: model.Duration(24 * time.Hour), Retries: 2},
		{Name: "b", Needs: []string{"a"}, Steps: []model.Step{{Run: "make\nmake test\n"}}, Outputs: []model.Output{{Name: "o", Path: "dist", When: model.Always}}},
	}}.Normalized()
	yaml := `x-base: &base {retries: 2, timeout: 5m}
jobs:
  a:
    <<: *base
    argv: [sleep, 1]
    env: {PORT: 8080, GO: 1.20, CI: true}
    timeout: 1d
  b:
    needs: a
    steps:
      - |
        make
        make test
    outputs: [{name: o, path: ./dist/, when: always}]
`
	for path, text := range map[string]string{
		"dir/ci.yaml": yaml, "ci": yaml,
		"ci.json": `{"jobs": [{"name": "a", "argv": ["sleep", 1], "env": {"PORT": 8080, "GO": 1.20, "CI": true}, "timeout": "1d", "retries": "2"},
 {"name": "b", "needs": ["a"], "run": "make\nmake test\n", "outputs": [{"name": "o", "path": "dist/", "when": "always"}]}]}`,
		"ci.ron": `(jobs: [(name: "a", argv: ["sleep", "1"], env: {"PORT": 8080, "GO": "1.20", "CI": true}, timeout: "24h", retries: 2),
 (name: "b", needs: ["a"], steps: [(run: r#"make
make test
"#)], outputs: [(name: "o", path: "dist", when: "always")])])`,
	} {
		for _, saved := range []string{text, "\ufeff" + strings.ReplaceAll(text, "\n", "\r\n")} {
			f, err := Read(path, strings.NewReader(saved))
			require.NoError(t, err, path)
			require.Equal(t, want, f.Spec.Normalized(), path)
			require.Empty(t, f.Notes)
		}
	}
}

func TestZeroTimeoutIsExplained(t *testing.T) {
	f, err := Read("-", strings.NewReader(`{"jobs": [{"name": "a", "run": "true", "timeout": "0s"}]}`))
	require.NoError(t, err)
	require.Equal(t, "run", f.Spec.Name)
	require.Equal(t, []string{"job a: a timeout of 0 means the default of 1h, not unlimited; the longest is 24h"}, f.Notes)
}

func TestParseErrorsNameTheFileLineAndCause(t *testing.T) {
	const job = "jobs:\n  - name: a\n    run: make\n"
	for text, want := range map[string]string{
		job + "    timeout: 300":                               `f:4:14: timeout: a duration needs a unit: write "300s"`,
		`{"jobs": [{"timeout": 300}]}`:                         `f:1:23: timeout: a duration needs a unit: write "300s"`,
		job + "    timeout: 2d":                                "f:4:14: jobs[0].timeout: 48h0m0s is not between",
		job + "    lables: [x]":                                "f:4:5: unknown field `lables` in jobs[0]; did you mean `labels`?",
		job + "    run: again":                                 `f:4:5: "run" is given twice`,
		job + "    argv: [make]":                               "f:3:10: jobs[0].run: a job may have only one of",
		job + "    argv: make test":                            "f:4:11: argv must be a list",
		job + "    secrets: [TOKEN=hunter2]":                   "f:4:15: jobs[0].secrets[0]: give only a name",
		job + "    outputs: [{name: o, path: o, when: never}]": `jobs[0].outputs[0].when: "never" is neither`,
		job + "---\n" + job:                                    "f:4: a second document",
		"jobs:\n  - run: make":                                 "f:2:5: jobs[0].name: the value is missing",
		"jobs:\n\t- name: a":                                   "indent with spaces, not tabs",
		"jobs: &a [*a]":                                        "nested deeper than 64",
		job + "    outputs:\n      - path: *.xml":              "f:5: did not find expected alphabetic or numeric character; quote a value",
		"# nothing":                                            "the file is empty",
	} {
		_, err := Read("f", strings.NewReader(text))
		require.ErrorContains(t, err, want)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func TestEndlessFileIsRefusedInBoundedMemory(t *testing.T) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := Read("f.yaml", rand.NewChaCha8([32]byte{}))
	runtime.ReadMemStats(&after)
	require.ErrorContains(t, err, "at most 1 MiB")
	require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(8*MaxSize))
}

func FuzzRead(f *testing.F) {
	for name, text := range map[string]string{
		"merge": "jobs: {a: {<<: &x {run: make}, needs: b}, b: *x}", "alias loop": "jobs: &a [*a]", "two documents": "jobs: []\n---\njobs: []",
		"RON": `(jobs: [(name: "a", steps: ["make"])])`, "JSON": `{"jobs": {"a": {"argv": ["sleep", 1], "retries": "2"}}}`,
	} {
		corpus.Add(f, name, text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if file, err := Read("-", strings.NewReader(text)); err == nil {
			require.NoError(t, file.Spec.Normalized().Validate())
		}
	})
}

func TestRunFileAcceptsAYAMLDirectiveAndAnchoredSteps(t *testing.T) {
	f, err := Read("ci.yaml", strings.NewReader("%YAML 1.2\n---\nx-prepare: &prepare [echo one, echo two]\njobs:\n  a:\n    steps: [*prepare, echo three]\n"))
	require.NoError(t, err)
	require.Len(t, f.Spec.Jobs[0].Steps, 3)
}

func TestErrorNamesANoBreakSpaceAfterAKey(t *testing.T) {
	_, err := Read("ci.yaml", strings.NewReader("env:\n  A:\u00a0b\njobs: {a: {run: make}}"))
	require.ErrorContains(t, err, "no-break space")
}
