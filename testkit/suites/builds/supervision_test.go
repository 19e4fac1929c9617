// This file tests recovery from a panic in a build's worker. It also tests that the coordinator
// creates a build's runs and releases in fenced transactions.

package builds

import (
	"fmt"
	"io"
	"net/http"
	"runtime/pprof"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestPanickingBuildWorkerBacksOffAndIsReported(t *testing.T) {
	sample.Long(t)
	var poisoned atomic.Bool
	o := options{outside: func(_ *bubble.Node, out *daemon.Outside) {
		out.Source.At = func(step source.Step) {
			if step == "resolved" && poisoned.Load() && strings.Contains(labelOfGoroutine(), shop+"#1") {
				panic("a poisoned build")
			}
		}
	}}
	inWorld(t, o, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		poisoned.Store(true)
		_, epoch := w.ActiveAbove(role, 0, w.via)
		first := w.push("refs/heads/poisoned", pushes.Files{buildFile: releasing})
		row := func() (found clustermodel.ActorInfo) {
			for _, row := range w.via.Actors().Tree() {
				if row.Key == shop+"#1" {
					found = row
				}
			}
			return found
		}
		w.Await("the worker has panicked", func() bool { return row().Restarts > 0 })
		w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded)

		<-time.After(80 * time.Second)
		require.True(t, row().KeepsFailing)
		require.Equal(t, "panic: a poisoned build", row().LastFailure)
		require.Less(t, row().Failures, 12, "it backs off")
		var report diagnosis.Report
		w.via.Call(http.MethodGet, "/v1/cluster/doctor", nil, &report)
		var findings []health.Finding
		for _, check := range report.Checks {
			findings = append(findings, check.Findings...)
		}
		require.True(t, slices.ContainsFunc(findings, func(f health.Finding) bool {
			return f.Code == "FY-CHECK-031" && strings.Contains(f.Summary, shop+"#1 keeps failing") && strings.Contains(f.Evidence, "a poisoned build")
		}), "%+v", findings)
		answer, err := w.via.Client().Get("http://localhost/metrics")
		require.NoError(t, err)
		defer answer.Body.Close()
		metrics, err := io.ReadAll(answer.Body)
		require.NoError(t, err)
		require.Contains(t, string(metrics), `forgeyard_actor_failing{role="SourceCoordinator"} 1`)

		poisoned.Store(false)
		w.reaches(first, model.Succeeded)
		w.Await("the worker has left the tree", func() bool { return row().Path == "" })
		_, now := w.ActiveAbove(role, 0, w.via)
		require.Equal(t, epoch, now, "the role has gone on")
	})
}

func TestCommitStatusIsSentLaterIfItsReporterPanics(t *testing.T) {
	sample.Long(t)
	var panicked atomic.Bool
	o := options{outside: func(_ *bubble.Node, out *daemon.Outside) {
		out.Source.At = func(step source.Step) {
			if step == "sent" && panicked.CompareAndSwap(false, true) {
				panic("after a status was sent")
			}
		}
	}}
	inWorld(t, o, func(t *testing.T, w *world) { // When the test ends, inWorld checks that no commit status is still pending.
		w.agent("agent", nil)
		w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded)
		require.True(t, slices.ContainsFunc(w.via.Actors().Tree(), func(row clustermodel.ActorInfo) bool {
			return strings.HasSuffix(row.Path, "/report") && row.Restarts == 0 && row.LastFailure == "worker "+shop+": panic: after a status was sent"
		}))
	})
}

// labelOfGoroutine returns the calling goroutine's entry in the pprof goroutine profile. The entry's
// labels include the path of the goroutine's actor.
func labelOfGoroutine() string {
	var profile strings.Builder
	_ = pprof.Lookup("goroutine").WriteTo(&profile, 1) // The error is ignored, because writing to a strings.Builder never fails.
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, "labelOfGoroutine") {
			return stack
		}
	}
	return ""
}

func TestBuildWritesItsRunAndReleaseOnlyInFencedTransactions(t *testing.T) {
	inWorld(t, options{}, func(t *testing.T, w *world) {
		w.agent("agent", nil)
		w.grantReleases("branch:main")
		// These SQL triggers reject a write unless the transaction has checked the SourceCoordinator's fence.
		for _, table := range []string{"runs", "releases"} {
			_, err := w.sql.Exec(t.Context(), fmt.Sprintf(
				`CREATE TRIGGER fenced BEFORE INSERT ON forge.%s FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('%d')`, table, role))
			require.NoError(t, err)
		}
		require.Len(t, w.reaches(w.push(trunk, pushes.Files{buildFile: releasing}), model.Succeeded).Releases, 1)
		run := map[string]any{"name": "r", "jobs": []any{map[string]any{"name": "j", "argv": []string{"true"}}}}
		_, err := w.via.Ask(t.Context(), http.MethodPost, "/v1/runs", nil, run, nil)
		require.ErrorContains(t, err, ": 5", "a client has no fence, so the triggers work")

		t.Log("the run of a superseded build is cancelled under the fence")
		_, err = w.sql.Exec(t.Context(), fmt.Sprintf(`CREATE TRIGGER fenced BEFORE UPDATE OF cancel_requested_at ON forge.jobs
			FOR EACH ROW WHEN (OLD.cancel_requested_at IS NULL) EXECUTE FUNCTION coordination.require_fence('%d')`, role))
		require.NoError(t, err)
		old := w.push("refs/heads/topic", pushes.Files{buildFile: "jobs: {waits: {argv: [test], labels: [absent]}}"})
		b := w.reaches(old, model.Running)
		_, err = w.via.Ask(t.Context(), http.MethodPost, "/v1/runs/"+b.Run+"/cancel", nil, nil, nil)
		require.ErrorContains(t, err, ": 5", "the trigger refuses a client")
		w.push("refs/heads/topic", pushes.Files{"no": "build file"})
		w.reaches(old, model.Superseded)
		w.Await("the run is cancelled", func() bool { return w.count(`SELECT count(*) FROM forge.jobs WHERE state = 'cancelled'`) == 1 })
	})
}
