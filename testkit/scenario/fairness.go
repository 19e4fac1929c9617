// This file tests fairness between queues, jobs that no agent can run, and the reasons that daemons give for a waiting
// job.

package scenario

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/model"
	schedulermodel "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

// Flood checks that scheduling is fair. It overloads the queue "flood", and then submits a few jobs to the
// queue "calm". Both also hold jobs that no agent can run. Until calm's first lease, flood may get only
// the leases that were already planned. After that, it may get at most one between any two of calm's.
func Flood(t testing.TB, w *World, slots int) {
	odd := []string{w.submitUnrunnable(t, "calm"), w.submitUnrunnable(t, "flood")}
	flood := model.RunSpec{Name: "flood", Queue: "flood"}
	for i := range 8 * slots {
		flood.Jobs = append(flood.Jobs, shell(fmt.Sprint("f", i), "sleep 0.05"))
	}
	many := w.submitSpec(t, flood)
	require.NoError(t, w.waitLeasesOf(bounded(t), many, slots))
	calm := model.RunSpec{Name: "calm", Queue: "calm"}
	for i := range slots {
		calm.Jobs = append(calm.Jobs, shell(fmt.Sprint("c", i), "sleep 0.05"))
	}
	few := w.submitSpec(t, calm)
	first := w.count(t, `SELECT count(*) FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id = $1`, many)
	w.ended(t, few, model.RunSucceeded)
	require.Positive(t, w.count(t, `SELECT count(*) FROM forge.jobs WHERE run_id = $1 AND state = 'queued'`, many), "the flood was over: it proves nothing")

	var order []string
	w.database(t, func(ctx context.Context, c *pgx.Conn) {
		rows, err := c.Query(ctx, `SELECT j.queue FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id IN ($1, $2) ORDER BY l.id`, many, few)
		require.NoError(t, err)
		order, err = pgx.CollectRows(rows, pgx.RowTo[string])
		require.NoError(t, err)
	})
	seen, before, between := 0, 0, 0
	for _, q := range order {
		switch {
		case q == "calm":
			seen, between = seen+1, 0
		case seen == 0:
			before++
		case seen < slots:
			between++
			require.LessOrEqual(t, between, 1, "the flood overtook the other queue: %v", order)
		}
	}
	t.Logf("%d leases of the flood when the others came, %d when they got their first", first, before)
	require.LessOrEqual(t, before-first, 2*slots, "the other queue waited for its first lease")
	w.ended(t, many, model.RunSucceeded)
	for _, run := range odd {
		w.cancelled(t, run)
	}
}

// submitUnrunnable submits jobs that no agent can run. They are the oldest in their queue.
func (w *World) submitUnrunnable(t testing.TB, queue string) string {
	t.Helper()
	spec := model.RunSpec{Name: "misfits", Queue: queue}
	for i := range 50 {
		spec.Jobs = append(spec.Jobs, shell(fmt.Sprint("m", i), "true", "mainframe"))
		spec.Jobs[i].Priority = 100
	}
	return w.submitSpec(t, spec)
}

func (w *World) waitLeasesOf(ctx context.Context, run string, count int) error {
	for {
		var have int
		if err := w.Query(ctx, `SELECT count(*) FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE j.run_id = $1`, []any{run}, &have); err != nil {
			return err
		}
		if have >= count {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d of %d leases of run %s: %w", have, count, run, ctx.Err())
		case <-time.After(10 * time.Millisecond):
		}
	}
}

// Why checks the reasons that a healthy fleet gives for a waiting job: unmatched labels, unfinished dependencies, no
// capacity, and retry backoff.
func Why(t testing.TB, w *World, slots int) {
	g := w.gate(t, "why")
	var fill []model.JobSpec
	for i := range slots {
		fill = append(fill, shell(fmt.Sprint("fill", i), g.wait()))
	}
	full := w.submit(t, "fill", fill...)
	require.NoError(t, w.waitLeasesOf(bounded(t), full, slots))
	after := shell("after", "true")
	after.Needs = []string{"odd"}
	run := w.submit(t, "why", shell("odd", "true", "mainframe"), shell("plain", "true"), after)
	require.Contains(t, w.waitsFor(t, run, "odd", schedulermodel.WaitsForLabels).Message, "no agent carries mainframe")
	require.Equal(t, []schedulermodel.NeedState{{Job: "odd", State: "queued"}}, w.waitsFor(t, run, "after", schedulermodel.WaitsForNeeds).Needs)
	require.Contains(t, w.waitsFor(t, run, "plain", schedulermodel.WaitsForCapacity).Message, "busy")
	g.open(t)
	w.ended(t, full, model.RunSucceeded)

	again := shell("again", "[ $FORGEYARD_ATTEMPT = 2 ]")
	again.Retries = 1
	repeated := w.submit(t, "repeated", again)
	require.NotNil(t, w.waitsFor(t, repeated, "again", schedulermodel.WaitsForBackoff).Until)
	w.ended(t, repeated, model.RunSucceeded)
	w.cancelled(t, run)
}

// cancelled cancels a run and waits for it to finish.
func (w *World) cancelled(t testing.TB, run string) {
	t.Helper()
	w.ask(t, http.MethodPost, "/v1/runs/"+run+"/cancel", model.CancelRequest{}, nil)
	_, err := w.WaitRun(bounded(t), run)
	require.NoError(t, err)
}

// lostQuorum matches the reasons that a daemon reports when it has no quorum. See also statusSaysWhy.
var lostQuorum = regexp.MustCompile(`unreachable|no leader|majority|contact`)

// WhyNobodySchedules kills all daemons but one. The survivor must report that there is no scheduler, and why. It must
// accept a cancellation, which takes effect when the other daemons are back.
func WhyNobodySchedules(t testing.TB, w *World) {
	ctx := bounded(t)
	run := w.submit(t, "nobody", shell("odd", "true", "mainframe"))
	nodes := w.Nodes()
	for _, n := range nodes[1:] {
		require.NoError(t, n.Kill())
	}
	var why string
	eventually(t, "the lost quorum is blamed", func() bool {
		why = w.waitsFor(t, run, "odd", schedulermodel.WaitsForScheduler).Message
		return lostQuorum.MatchString(why)
	})
	t.Log(why)
	w.ask(t, http.MethodPost, "/v1/runs/"+run+"/cancel", model.CancelRequest{}, nil)
	w.waitsFor(t, run, "odd", schedulermodel.WaitsForCancel)
	for _, n := range nodes[1:] {
		require.NoError(t, n.Resume(ctx))
	}
	w.ended(t, run, model.RunCancelled)
	w.waitAllHealthy(t, nodes[0])
}
