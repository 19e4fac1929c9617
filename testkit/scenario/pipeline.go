// This file runs a whole pipeline and follows its logs while daemons are killed.

package scenario

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// pipelineSource is the test pipeline's source tree. Its script `say.sh NAME FILE` prints numbered lines, and pauses halfway until FILE exists.
var pipelineSource = map[string]string{
	"say.sh": `i=1
while [ $i -le 400 ]; do
  echo "$1 line $i"
  [ $((i % 40)) != 0 ] || sleep 0.02
  [ $i != 200 ] || until [ -e "$2" ]; do sleep 0.02; done
  i=$((i + 1))
done
`,
	"make.sh": `set -e
mkdir out
{ echo 'echo "the program was built from:"'; sed 's/^/echo /' words; } > out/program
head -c 3000000 /dev/urandom > out/data
sha256sum out/program out/data | tee out/sums
`,
}

// pipelineJobs returns the names of the pipeline's jobs. Each job depends on the previous one.
func pipelineJobs() []string { return []string{"check", "build", "test"} }

// Pipeline is a test run in which each job pauses half-way, until the test lets it continue.
type Pipeline struct {
	w         *World
	run       string
	gates     map[string]gate
	followers map[string]*follower // by job; "" follows the whole run
}

// StartPipeline uploads a source tree and submits a chain of three jobs. The job "test" uses the output of the job "build".
// The argument word is put into every field that accepts user text. The clients that stream the logs try the leader first.
func StartPipeline(t testing.TB, w *World, word string) *Pipeline {
	ctx := bounded(t)
	dir := t.TempDir()
	for name, text := range pipelineSource {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
	}
	require.NoError(t, os.WriteFile(filepath.Join(dir, "words"), []byte(word+"-source\n"), 0o644))
	digest, err := w.Upload(ctx, dir)
	require.NoError(t, err)

	p := &Pipeline{w: w, gates: map[string]gate{}, followers: map[string]*follower{}}
	spec := model.RunSpec{Name: word + "-run", Queue: word + "-queue", Source: digest}
	for i, name := range pipelineJobs() {
		p.gates[name] = w.gate(t, name)
		j := model.JobSpec{Name: name, Env: map[string]string{"WORD": word + "-env"}, Steps: []model.Step{
			{Name: word + "-step", Argv: []string{"sh", "say.sh", name, string(p.gates[name])}},
		}}
		switch name {
		case "check":
			j.Steps = append(j.Steps, model.Step{Argv: []string{"sh", "-c", "echo $WORD; echo " + word + "-log"}})
		case "build":
			j.Steps = append(j.Steps, model.Step{Argv: []string{"sh", "make.sh"}})
			j.Outputs = []model.Output{{Name: "out", Path: "out"}}
		case "test":
			j.Steps = append(j.Steps, model.Step{Argv: []string{"sh", "out/program"}}, model.Step{Argv: []string{"sha256sum", "-c", "out/sums"}})
		}
		if i > 0 {
			j.Needs = []string{pipelineJobs()[i-1]}
		}
		spec.Jobs = append(spec.Jobs, j)
	}
	p.run = w.submitSpec(t, spec)
	leader, err := w.Leader(ctx)
	require.NoError(t, err)
	nodes := []*fleet.Node{leader}
	for _, n := range w.Nodes() {
		if n != leader {
			nodes = append(nodes, n)
		}
	}
	for _, name := range append(pipelineJobs(), "") {
		p.followers[name] = w.follow(t, nodes, p.run, name)
	}
	return p
}

// half waits until the client that follows a job's log has received half of its lines. The job pauses at that point.
func (p *Pipeline) half(t testing.TB, job string) {
	t.Helper()
	p.followers[job].shows(t, fmt.Sprintf("%s line %d", job, printedLines/2))
}

// KillLeaderAt kills the leader while a job runs, waits for the job to finish, and then restarts the killed daemon.
func (p *Pipeline) KillLeaderAt(t testing.TB, job string) {
	p.half(t, job)
	leader, err := p.w.Leader(bounded(t))
	require.NoError(t, err)
	p.without(t, leader, job)
}

// KillDaemonOfAgentAt is like KillLeaderAt, but kills the daemon to which the job's agent is linked.
func (p *Pipeline) KillDaemonOfAgentAt(t testing.TB, job string) {
	p.half(t, job)
	var id string
	agent := p.w.started(t, p.run, job)
	require.NoError(t, p.w.Query(bounded(t), `SELECT node FROM forge.agents WHERE id = $1 AND node IS NOT NULL`, []any{agent}, &id))
	for _, n := range p.w.Nodes() {
		if n.ID.String() == id {
			p.without(t, n, job)
			return
		}
	}
	require.Fail(t, "the agent is linked to no daemon of the fleet", id)
}

// without lets a job finish while daemon n is down. It kills n, waits until another daemon has recorded the job's completion, and restarts n.
func (p *Pipeline) without(t testing.TB, n *fleet.Node, job string) {
	t.Helper()
	t.Logf("%s is killed while %s runs", n.Name, job)
	require.NoError(t, n.Kill())
	p.gates[job].open(t)
	eventually(t, job+" ends without "+n.Name, func() bool { return p.w.job(t, p.run, job).FinishedAt != nil })
	require.NoError(t, n.Resume(bounded(t)))
	p.w.waitAllHealthy(t, n)
}

// Let allows a paused job to continue, without injecting a fault.
func (p *Pipeline) Let(t testing.TB, job string) {
	p.half(t, job)
	p.gates[job].open(t)
}

// Check asserts that the run succeeded, and that each job had one attempt, which started once. The commands that streamed the logs
// must have printed each line once, exactly as the daemons serve it. Every daemon must serve the artifact of the "build" job.
func (p *Pipeline) Check(t testing.TB) {
	ctx := bounded(t)
	run := p.w.ended(t, p.run, model.RunSucceeded)
	logs := map[string]string{}
	for _, j := range run.Jobs {
		require.Equal(t, 1, j.Attempt, "%s was repeated", j.Name)
		require.Equal(t, map[int]int{1: 1}, p.w.starts(t, j.ID), "starts of %s in the agents' logs", j.Name)
		logs[j.Name] = p.followers[j.Name].end(t, ctx)
		checkLines(t, logs[j.Name], j.Name)
		for _, n := range p.w.Nodes() {
			require.Equal(t, logs[j.Name], string(p.read(t, n, "/jobs/"+j.Name+"/logs?follow=true")), "the log of %s by %s", j.Name, n.Name)
		}
	}
	checkLines(t, p.followers[""].end(t, ctx), pipelineJobs()...)
	require.Contains(t, logs["test"], "the program was built from:")
	require.Contains(t, logs["test"], "out/data: OK")

	var first []byte
	for i, n := range p.w.Nodes() {
		got := p.read(t, n, "/jobs/build/artifacts/out")
		if i == 0 {
			first = got
			continue
		}
		require.True(t, string(first) == string(got), "%s gives another artifact", n.Name)
	}
	dir := filepath.Join(t.TempDir(), "got")
	_, err := artifact.UnpackZstd(ctx, strings.NewReader(string(first)), dir, artifact.Limits{})
	require.NoError(t, err)
	data, err := os.ReadFile(filepath.Join(dir, "out", "data"))
	require.NoError(t, err)
	require.Contains(t, logs["build"], fmt.Sprintf("%x  out/data\n", sha256.Sum256(data)))
}

// read fetches a path below the run's URL from a daemon.
func (p *Pipeline) read(t testing.TB, n *fleet.Node, path string) []byte {
	t.Helper()
	req, err := http.NewRequestWithContext(bounded(t), http.MethodGet, n.Endpoint()+"/v1/runs/"+p.run+path, nil)
	require.NoError(t, err)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, resp.StatusCode, "%s%s: %.500s", n.Name, path, b)
	return b
}
