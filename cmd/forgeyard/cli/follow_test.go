// This file tests `run submit --wait` and `cluster status --watch`.

package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestRunSubmitSendsTheRunSpecification(t *testing.T) {
	var got model.RunSpec
	url := fleet{"POST /v1/runs": func(w http.ResponseWriter, r *http.Request) {
		require.NoError(t, access.ReadJSON(w, r, &got))
		require.NotEmpty(t, r.Header.Get(runner.IdempotencyHeader))
		access.WriteJSON(w, http.StatusCreated, run(model.RunRunning))
	}}.serve(t)
	s := invoke(t, []string{url}, nil, "run", "submit", "--label", "linux", "--env", "A=b=c", "--job-timeout", "90s", "--", "/usr/bin/go", "version", "--flag")
	require.Zero(t, s.code, s.err.String())
	require.Equal(t, "submitted run 01JDVW0000000000000000RUN1 (1 job)\nnext: forgeyard run show 01JDVW0000000000000000RUN1\n", s.out.String())
	require.Equal(t, model.RunSpec{Name: "go", Jobs: []model.JobSpec{{
		Name: "go", Argv: []string{"/usr/bin/go", "version", "--flag"}, Env: map[string]string{"A": "b=c"}, Labels: []string{"linux"}, Timeout: model.Duration(90e9),
	}}}, got)

	path := filepath.Join(t.TempDir(), "run.ron")
	for _, text := range []string{
		`(name: "r", jobs: [(name: "j", argv: ["go", "vet"], timeout: "5m", env: {"K": "v"})])`,
		`{"name": "r", "jobs": [{"name": "j", "argv": ["go", "vet"], "timeout": "5m", "env": {"K": "v"}}]}`,
	} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		want := model.RunSpec{Name: "r", Jobs: []model.JobSpec{{Name: "j", Argv: []string{"go", "vet"}, Env: map[string]string{"K": "v"}, Timeout: model.Duration(300e9)}}}
		got = model.RunSpec{}
		require.Zero(t, invoke(t, []string{url}, nil, "run", "submit", path).code)
		require.Equal(t, want, got)
		got = model.RunSpec{}
		require.Zero(t, invoke(t, []string{url}, func(s *screen) { s.In = strings.NewReader(text) }, "run", "submit", "-").code)
		require.Equal(t, want, got)
	}
	require.NoError(t, os.WriteFile(path, []byte("(name: \"r\",\n jobs: [(name: \"j\", agrv: [])])"), 0o600))
	s = invoke(t, []string{url}, nil, "run", "submit", path)
	require.Equal(t, shell.ExitUsage, s.code)
	require.Contains(t, s.err.String(), path+":2:21: unknown field `agrv` in jobs[0]; did you mean `argv`?")
}

// answers returns a handler that serves the documents in order, and then repeats the last one forever.
func answers(docs ...any) func(http.ResponseWriter, *http.Request) {
	var mu sync.Mutex
	return func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		doc := docs[0]
		if len(docs) > 1 {
			docs = docs[1:]
		}
		if err, ok := doc.(error); ok {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, doc)
	}
}

func TestSubmitWaitExitsWithTheRunsResult(t *testing.T) {
	t.Parallel()
	for end, want := range map[model.RunState]int{model.RunSucceeded: shell.ExitOK, model.RunFailed: shell.ExitFailed} {
		url := fleet{
			"POST /v1/runs": run(model.RunRunning),
			// The command keeps waiting through a failover.
			"GET /v1/runs/01JDVW0000000000000000RUN1": answers(run(model.RunRunning), cluster.ErrNoQuorum, run(end)),
		}.serve(t)
		s := invoke(t, []string{url}, nil, "run", "submit", "--wait", "--", "true")
		require.Equal(t, want, s.code, s.err.String())
		require.True(t, strings.HasPrefix(s.err.String(), "run 01JDVW0000000000000000RUN1: 1 queued, 1 running, 0 done\n"), s.err.String())
		require.True(t, strings.HasPrefix(s.out.String(), string(end)+"  build"), s.out.String())
		if end == model.RunFailed {
			require.Contains(t, s.err.String(), "FY-CLI-007")
		}
	}
}

func TestWaitStopsOnAPermanentError(t *testing.T) {
	url := fleet{"POST /v1/runs": run(model.RunRunning)}.serve(t)
	s := invoke(t, []string{url}, nil, "run", "submit", "--wait", "--", "true")
	require.Equal(t, shell.ExitFailed, s.code)
	require.Contains(t, s.err.String(), "FY-API-002")
}

func TestInterruptingSubmitWaitDoesNotCancelTheRun(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	url := fleet{"POST /v1/runs": run(model.RunRunning), "GET /v1/runs/01JDVW0000000000000000RUN1": func(w http.ResponseWriter, _ *http.Request) {
		access.WriteJSON(w, http.StatusOK, run(model.RunRunning))
		cancel()
	}}.serve(t)
	s := &screen{}
	s.IO = shell.IO{In: strings.NewReader(""), Out: &s.out, Err: &s.err}
	code := Run(ctx, s.IO, Deps{}, []string{"run", "submit", "--wait", "--endpoint", url, "--", "true"})
	require.Equal(t, shell.ExitInterrupted, code)
	require.Contains(t, s.err.String(), "the run is still in progress; see: forgeyard run show 01JDVW0000000000000000RUN1\n")
}

// stopAfter cancels after the given number of writes.
type stopAfter struct {
	text   bytes.Buffer
	left   int
	cancel func()
}

func (w *stopAfter) Write(b []byte) (int, error) {
	if w.left--; w.left == 0 {
		w.cancel()
	}
	return w.text.Write(b)
}

func watched(t *testing.T, tty bool, writes int, docs ...any) string {
	t.Helper()
	url := fleet{"GET /v1/cluster/status": answers(docs...)}.serve(t)
	ctx, cancel := context.WithCancel(t.Context())
	out := &stopAfter{left: writes, cancel: cancel}
	var errs bytes.Buffer
	code := Run(ctx, shell.IO{In: strings.NewReader(""), Out: out, Err: &errs, OutTTY: tty, InTTY: tty, Width: 100, Environ: []string{"NO_COLOR=1"}}, Deps{},
		[]string{"cluster", "status", "--watch", "--endpoint", url})
	require.Equal(t, shell.ExitInterrupted, code, errs.String())
	require.Empty(t, errs.String(), "Ctrl-C is how a watch ends well")
	return out.text.String()
}

func TestWatchPrintsOneLinePerChangeToAPipe(t *testing.T) {
	t.Parallel()
	later := healthy()
	later.FreshnessMS, later.AppliedIndex, later.ObservedAt = 999, 99999, when().Add(1e9)
	out := watched(t, false, 3, healthy(), later, cluster.ErrNoQuorum, degraded())
	lines := strings.Split(strings.TrimSpace(out), "\n")
	require.Len(t, lines, 3, "what differs in age only is no change")
	var docs []map[string]any
	for _, l := range lines {
		var d map[string]any
		require.NoError(t, json.Unmarshal([]byte(l), &d))
		docs = append(docs, d)
	}
	require.Equal(t, "HEALTHY", docs[0]["headline"])
	require.Contains(t, docs[1], "error")
	require.Equal(t, "DEGRADED", docs[2]["headline"])
	require.NotContains(t, out, "\x1b")
}

func TestWatchRedrawsTheScreenOnATerminal(t *testing.T) {
	t.Parallel()
	out := watched(t, true, 3, degraded(), cluster.ErrNoQuorum)
	require.True(t, strings.HasPrefix(out, "\x1b[2J\x1b[HDEGRADED - "), out)
	require.Contains(t, out, "\x1b[HNO ANSWER - no majority of the voters can be reached\x1b[K\n")
	require.Equal(t, 2, strings.Count(out, "\x1b[J"), "what is left of a longer screen is erased")
}
