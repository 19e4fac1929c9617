//go:build chaos

// This file kills the artifact store under load. Jobs that need it must wait and report that, and other jobs must
// continue.

package chaos

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/record"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

const (
	storeAgents    = 4
	storePipelines = 25 // the number of pipelines in the traffic
	storeSpan      = time.Minute
	storeLease     = "20s" // The lease is short, so that a job's heartbeat soon reports what the job is waiting for.
	storeBound     = 3 * time.Minute
	killStore      = "the artifact store killed"
)

// TestChaosStore runs jobs while it repeatedly kills the S3 server. FORGEYARD_CHAOS_STORE_KILLS sets the number of
// kills, by default 4. Every second kill also kills a daemon, and one of those is the daemon that runs the scheduler.
func TestChaosStore(t *testing.T) {
	counts := record.Begin(t, "store")
	kills := int(number(t, "FORGEYARD_CHAOS_STORE_KILLS", 4))
	seed := seedOf(t)
	t.Logf("seed %d: replay with `make chaos SEED=%d`", seed, seed)
	g := newGateway(t)
	w := scenario.Start(t, fleet.Options{Agents: storeAgents, Slots: 4, Fsync: true, CAS: g.url(), Env: append(g.env(), "FORGEYARD_LEASE_TTL="+storeLease)})
	waitForAgents(t, w)
	c := newClient(t, w.Fleet, seed, upload(t, w.Fleet))
	n := newNemesis(t, w.Fleet)
	ctx, done := context.WithTimeout(t.Context(), storeSpan+time.Duration(kills)*storeBound)
	var work sync.WaitGroup
	defer work.Wait()
	defer done() // This must run before work.Wait, or that call would block.
	work.Go(func() {
		if got := c.submitAll(ctx, storePipelines, storeSpan); got != storePipelines {
			t.Errorf("only %d pipelines were submitted", got)
		}
	})
	storm := NewStorm(seed, 4, time.Second, 3*time.Second, []Kind{{killStore, 1, time.Second, 5 * time.Second}})
	extra, free := 0, 0
	for i := range kills {
		b := storm.Next()
		begun := time.Now()
		jobs, without := withoutStore(t, w, g, b, i)
		extra += jobs
		if without {
			free++
		}
		counts.Broken(begun, time.Now())
		n.count(killStore)
		wait(ctx, b.Rest)
	}
	require.NotZero(t, free, "no job ended without the store: all slots were held each time")
	work.Wait()
	require.NoError(t, w.WaitTerminal(ctx))
	a := newAccounts(t, w, c, n)
	a.checkAll(storePipelines, extra)
	counts.Add(killStore, n.done[killStore])
}

// waitForAgents waits until all agents have registered, because endsOrNoSlotIsFree counts their slots.
func waitForAgents(t *testing.T, w *scenario.World) {
	t.Helper()
	ctx, done := context.WithTimeout(t.Context(), storeBound)
	defer done()
	for registered := 0; registered < storeAgents; wait(ctx, clientPause) {
		require.NoError(t, w.Query(ctx, `SELECT count(*) FROM forge.agents`, nil, &registered), "%d agents have registered", registered)
	}
}

// withoutStore kills the artifact store's server and submits jobs. A job that does not need the artifact store must
// finish, unless waiting jobs occupy every slot. A job with an output must wait, report why, and succeed once the
// server is back. It returns the number of jobs submitted, and whether the first job finished during the outage.
func withoutStore(t *testing.T, w *scenario.World, g *gateway, b Blow, i int) (jobs int, without bool) {
	t.Helper()
	ctx, done := context.WithTimeout(t.Context(), storeBound)
	defer done()
	require.NoError(t, g.proc.Kill())
	var victim *fleet.Node
	if i%2 == 1 {
		victim = w.Nodes()[b.Victim%len(w.Nodes())]
		if i == 1 { // kill the scheduler's daemon once, so that two epochs grant leases
			var err error
			victim, _, err = w.RoleOwner(ctx, fsm.SchedulerLeader, 0)
			require.NoError(t, err)
		}
		require.NoError(t, victim.Kill())
	}
	idle := w.Accepted(t, i, fleet.ShellRun(fmt.Sprintf("no-bytes-%d", i), 1, "true"))
	keep := fleet.ShellRun(fmt.Sprintf("bytes-%d", i), 1, "echo kept >kept")
	keep.Jobs[0].Outputs, keep.Jobs[0].AttemptLimit = []model.Output{{Name: "kept", Path: "kept"}}, surviving
	kept := w.Accepted(t, i, keep)

	without = endsOrNoSlotIsFree(ctx, t, w, idle.ID)
	if without {
		t.Logf("without the store: %s", waitNote(ctx, t, w, kept.ID))
	} else {
		t.Log("without the store: jobs that wait for it hold every slot")
	}
	wait(ctx, b.Lasts)
	require.NoError(t, g.start(t.Context()))
	if victim != nil {
		require.NoError(t, victim.Resume(ctx))
	}
	for _, run := range []model.Run{idle, kept} {
		ended, err := w.WaitRun(ctx, run.ID)
		require.NoError(t, err)
		require.Equal(t, model.RunSucceeded, ended.State)
	}
	return 2, without
}

// endsOrNoSlotIsFree returns true once the run has succeeded. It returns false once every agent slot
// is taken by a job that is waiting for the artifact store.
func endsOrNoSlotIsFree(ctx context.Context, t *testing.T, w *scenario.World, run string) (ended bool) {
	t.Helper()
	for {
		var state model.JobState // the state of its only job
		require.NoError(t, w.Query(ctx, `SELECT state FROM forge.jobs WHERE run_id = $1`, []any{run}, &state))
		if state == model.JobSucceeded {
			return true
		}
		var free int
		require.NoError(t, w.Query(ctx, `SELECT (SELECT sum(slots) FROM forge.agents) -
			(SELECT count(*) FROM forge.leases WHERE state = 'active' AND note LIKE '%artifact store%')`, nil, &free))
		if free == 0 {
			return false
		}
		wait(ctx, clientPause)
	}
}

// waitNote returns the reason for waiting that a run's only job reports.
func waitNote(ctx context.Context, t *testing.T, w *scenario.World, run string) string {
	t.Helper()
	for {
		for _, n := range w.Nodes() {
			var doc model.RunDocument
			if n.Call(ctx, http.MethodGet, "/v1/runs/"+run, nil, &doc) != nil {
				continue
			}
			require.Equal(t, model.RunRunning, doc.State, "a job kept its output without a store")
			for _, l := range doc.Jobs[0].Leases {
				if l.State == model.LeaseActive && strings.Contains(l.Note, "artifact store") {
					return l.Note
				}
			}
		}
		require.NoError(t, ctx.Err(), "no job says that it waits for the store")
		wait(ctx, clientPause)
	}
}
