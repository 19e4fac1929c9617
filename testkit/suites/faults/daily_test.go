//go:build e2e

// This file tests a team's daily work from the CLI, on real processes: matrices, conditions, reruns and concurrency
// groups.

package faults

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// team extends the operator fixture with a directory for jobs to write to. Jobs find its path in $SHARED.
type team struct {
	operator
	shared string
}

func (m team) file(text string) string {
	f, err := os.CreateTemp(m.shared, "*.yaml")
	require.NoError(m.t, err)
	_, err = f.WriteString(text)
	require.NoError(m.t, err)
	require.NoError(m.t, f.Close())
	return f.Name()
}

func (m team) id(args ...string) string {
	m.t.Helper()
	_, id, _ := strings.Cut(m.run(append(args, "-o", "name")...), "run/")
	return strings.TrimSpace(id)
}

func (m team) submit(text string) string {
	m.t.Helper()
	return m.id("run", "submit", m.file(text), "--env", "SHARED="+m.shared)
}

func (m team) ends(id string, want model.RunState) (states map[string]string) {
	m.t.Helper()
	var run model.Run
	m.await("run "+id+" ends", func() bool {
		text, exit := m.try("run", "show", id, "-o", "json")
		return exit == 0 && json.Unmarshal([]byte(text), &run) == nil && run.State != model.RunRunning
	})
	states = map[string]string{}
	for _, j := range run.Jobs {
		if states[j.Name] = string(j.State); j.ReusedFrom != "" {
			states[j.Name] += ", reused"
		}
	}
	require.Equal(m.t, want, run.State, states)
	return states
}

func (m team) read(name string) string {
	text, _ := os.ReadFile(filepath.Join(m.shared, name)) // The error is ignored, because a job may not have written the file yet.
	return string(text)
}

func (m team) touch(name string) {
	require.NoError(m.t, os.WriteFile(filepath.Join(m.shared, name), nil, 0o600))
}

const flaky = `
name: ci
jobs:
  build:
    run: echo built >> $SHARED/builds; seq 20000; echo v1 > app
    outputs: [{name: app, path: app}]
  test:
    needs: build
    matrix: {db: [pg, lite], go: [1.20, 1.26], exclude: [{db: lite, go: 1.20}]}
    run: |
      echo "$(cat app) $MATRIX_DB" > report-${{ matrix.db }}-${{ matrix.go }}
      if [ $MATRIX_DB = lite ] && [ ! -e $SHARED/mended ]; then printf '1%%\r\033[31mFAIL\033[0m TestCart\n'; exit 1; fi
      echo passed
    outputs: [{name: report, path: "report-${{ matrix.db }}-${{ matrix.go }}", when: always}]
  lint:
    allow_failure: true
    steps:
      - echo FIXME > main.c
      - ! grep -q FIXME main.c
  ship: {needs: [test, lint], run: "cat report-* > $SHARED/shipped"}
  collect: {needs: test, when: always, run: "ls report-* > $SHARED/collected"}
  alarm: {after: ship, when: failure, run: "echo alarm >> $SHARED/alarms"}
  last: {when: always, run: "true"}
`

// grouped returns a run file in a concurrency group. Its job records when it starts and ends, and runs until the file go-NAME exists.
func grouped(name, concurrency string) string {
	return fmt.Sprintf(`
concurrency: %[2]s
jobs:
  a: {run: "echo %[1]s+ >> $SHARED/order; until [ -e $SHARED/go-%[1]s ]; do sleep 0.05; done"}
  b: {needs: a, run: "echo %[1]s- >> $SHARED/order"}`, name, concurrency)
}

func TestFailoverPreservesMatrixRerunsAndConcurrencyGroups(t *testing.T) {
	t.Parallel()
	w := scenario.Start(t, fleet.Options{})
	m := team{operatorOf(t, w.Fleet), t.TempDir()}

	first := m.submit(flaky)
	require.Equal(t, map[string]string{
		"build": "succeeded", "test (pg, 1.20)": "succeeded", "test (pg, 1.26)": "succeeded", "test (lite, 1.26)": "failed",
		"lint": "failed", "ship": "skipped", "collect": "succeeded", "alarm": "succeeded", "last": "succeeded",
	}, m.ends(first, model.RunFailed))
	require.Len(t, strings.Fields(m.read("collected")), 3, "the failed job's report is handed over too")
	shown := m.run("run", "show", first)
	for _, want := range []string{"last output of test (lite, 1.26):\n  FAIL TestCart\n", "test (lite, 1.26)/report", "failed (allowed)", "run rerun " + first + " --failed", "took "} {
		require.Contains(t, shown, want)
	}
	require.Equal(t, "19999\n20000\n", m.run("run", "logs", first, "build", "--tail", "2"))
	require.Len(t, strings.Fields(m.run("run", "logs", first, "build", "--tail", "15000")), 15000)
	m.expect(1, "test (lite, 1.26) failed", "run", "rerun", first, "--job", "collect", "--wait")
	refusal, _ := m.try("run", "rerun", first, "--job", "tset")
	require.Contains(t, refusal, "FY-RUN-008")

	// The leader dies while one run of a concurrency group is running, two are waiting, and a rerun has just been submitted.
	one, two, three := m.submit(grouped("one", "deploy")), m.submit(grouped("two", "deploy")), m.submit(grouped("three", "deploy"))
	m.touch("go-two")
	m.touch("go-three")
	m.touch("mended")
	m.await("the first run of the group starts", func() bool { return m.read("order") != "" })
	require.Contains(t, unwrapped(m.run("run", "why", three)), "run "+one+" currently occupies the concurrency group deploy")
	leader := m.leader()
	require.NoError(t, leader.Kill())
	m.insist("run", "rerun", first, "--failed", "--idempotency-key", "again")
	again := m.id("run", "rerun", first, "--failed", "--idempotency-key", "again")
	require.Equal(t, map[string]string{
		"build": "succeeded, reused", "test (pg, 1.20)": "succeeded, reused", "test (pg, 1.26)": "succeeded, reused", "test (lite, 1.26)": "succeeded",
		"lint": "failed", "ship": "succeeded", "collect": "succeeded", "alarm": "skipped", "last": "succeeded",
	}, m.ends(again, model.RunSucceeded))
	require.Equal(t, "built\n", m.read("builds"))
	require.Equal(t, "v1 lite\nv1 pg\nv1 pg\n", m.read("shipped"))
	require.Equal(t, "alarm\n", m.read("alarms"))
	require.Equal(t, "20000\n", m.run("run", "logs", again, "build", "--tail", "1"))
	require.Equal(t, "passed\n", m.run("run", "logs", again, "test (pg, 1.20)"), "a small log is reused too")
	m.expect(0, "rerun of "+first, "run", "show", again)
	m.run("release", "create", "app", "1", "--from-run", again)
	require.Len(t, strings.Fields(m.run("run", "list", "--name", "c*", "-o", "name")), 3)

	require.Equal(t, "one+\n", m.read("order"), "the new scheduler has leased the rerun, and still holds the group")
	m.touch("go-one")
	m.ends(two, model.RunSucceeded)
	m.ends(three, model.RunSucceeded)
	require.Equal(t, "one+ one- two+ two- three+ three-", unwrapped(m.read("order")))

	running, waiting := m.submit(grouped("old", "deploy")), m.submit(grouped("waiting", "deploy"))
	m.await("the old run starts", func() bool { return strings.Contains(m.read("order"), "old+") })
	m.touch("go-new")
	newest := m.submit(grouped("new", "{group: deploy, cancel: true}"))
	m.ends(newest, model.RunSucceeded)
	m.ends(running, model.RunCancelled)
	m.ends(waiting, model.RunCancelled)
	require.True(t, strings.HasSuffix(unwrapped(m.read("order")), "three- old+ new+ new-"), m.read("order"))
	m.expect(0, "superseded by run "+newest, "run", "show", running, "-o", "wide")

	wide := m.file(`{jobs: {t: {matrix: {a: [0,1,2,3,4,5,6,7,8], b: [0,1,2,3,4,5,6,7]}, run: "test $MATRIX_A$MATRIX_B != 77"}, end: {needs: t, run: "true"}}}`)
	summary := m.expect(1, "73 jobs: 71 succeeded, 1 failed, 1 skipped", "run", "submit", wide, "--wait")
	require.Contains(t, summary, "t (7, 7) failed")
	require.NotContains(t, summary, "t (0, 0)")

	agent := m.Agents()[1]
	refusal, _ = m.try("agents", "remove", agent.Name)
	require.Contains(t, refusal, "FY-RUN-009")
	require.NoError(t, agent.Kill())
	m.insist("agents", "remove", agent.Name)
	require.NotContains(t, m.run("agents", "list"), agent.Name)
}
