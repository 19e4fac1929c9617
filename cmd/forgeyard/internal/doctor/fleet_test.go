// These tests run doctor, why, whatif, history and audit on a fleet with real Raft and PostgreSQL.

package doctor_test

import (
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// get asks a node, which must answer within 2 s of virtual time.
func get[T any](t *testing.T, n *bubble.Node, path string) (doc T) {
	t.Helper()
	began := time.Now()
	n.Call(http.MethodGet, path, struct{}{}, &doc)
	require.Less(t, time.Since(began), 2*time.Second, path)
	return doc
}

// troubled lists the checks that warn or fail. It ignores the disk check, because the test machine's real disk may be slow.
func troubled(t *testing.T, n *bubble.Node) (ids []string) {
	t.Helper()
	for _, c := range get[diagnosis.Report](t, n, "/v1/cluster/doctor").Checks {
		if health.Severity(c.Result).Rank() > health.SeverityNote.Rank() && c.ID != "disk" {
			ids = append(ids, c.ID)
		}
	}
	return ids
}

func TestDoctorFindsTheFaultsInjectedIntoAFleet(t *testing.T) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		f := bubble.NewWith(t, db, bubble.Options{Size: 3, Seed: 1, Log: io.Discard})
		a, b, c := f.Nodes[0], f.Nodes[1], f.Nodes[2]
		await := func(ids ...string) {
			t.Helper()
			f.Await("doctor finds exactly: "+strings.Join(ids, ", "), func() bool { return slices.Equal(ids, troubled(t, b)) })
		}
		await()
		require.True(t, get[diagnosis.Why](t, b, "/v1/cluster/why?role=scheduler").Active)

		f.Cut(b, c)
		await("links", "answers")
		f.Heal()

		release := make(chan struct{})
		require.NoError(t, c.Actors().Stall("reconciler", release))
		await("actors")
		close(release)

		a.Kill()
		require.False(t, get[diagnosis.WhatIf](t, b, "/v1/cluster/whatif?lose=node-c").Allowed, "at once, while the status still shows all three")
		await("members-reachable")
		leaders := get[diagnosis.History](t, b, "/v1/cluster/history?subject=leader").Changes
		require.Equal(t, a.Name, leaders[len(leaders)-1].From)
		owners := get[diagnosis.History](t, b, "/v1/cluster/history?role=scheduler").Changes
		require.Equal(t, leaders[len(leaders)-1].To, owners[len(owners)-1].To)
		require.NotEmpty(t, owners[len(owners)-1].Reason)

		c.Kill()
		await("quorum", "members-reachable")
		why := get[diagnosis.Why](t, b, "/v1/cluster/why?role=scheduler")
		require.Equal(t, diagnosis.LinkBroken, why.Chain[0].State)
		require.Equal(t, health.CodeNoQuorum, why.Findings[0].Code)
		require.Equal(t, why.Findings[0].Code, get[health.ClusterStatus](t, b, "/v1/cluster/status").Findings[0].Code)
		require.False(t, get[diagnosis.WhatIf](t, b, "/v1/cluster/whatif?lose=node-b").Allowed)
		require.NotEmpty(t, get[diagnosis.History](t, b, "/v1/cluster/history").Changes)
	})
}

func TestPredictedEffectOfLosingNodesMatchesRaft(t *testing.T) {
	sample.Long(t)
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		f := bubble.NewWith(t, db, bubble.Options{Size: 4, Seed: 2, Log: io.Discard})
		asked, outcomes := f.Nodes[3], map[bool]int{}
		for _, lost := range [][]*bubble.Node{f.Nodes[:1], f.Nodes[1:2], f.Nodes[:2], f.Nodes[1:3]} {
			asked.Await("all are up", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 4 })
			path := "/v1/cluster/whatif?"
			for _, n := range lost {
				path += "&lose=" + n.Name
			}
			predicted := get[diagnosis.WhatIf](t, asked, path).QuorumHolds
			for _, n := range lost {
				f.Isolate(n)
			}
			<-time.After(5 * time.Second)
			confirmed := !asked.Coordination().View().Stale(time.Now())
			require.Equal(t, confirmed, predicted, path)
			outcomes[confirmed]++
			f.Heal()
		}
		require.Equal(t, map[bool]int{true: 2, false: 2}, outcomes)
	})
}

func TestAuditRecordsAreKeptOnDiskWhilePostgresIsDown(t *testing.T) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		super, err := pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer super.Close(context.Background())
		f := bubble.NewWith(t, db, bubble.Options{Size: 1, Seed: 3, Log: io.Discard})
		n := f.Nodes[0]
		f.ActiveAbove(fsm.SchedulerLeader, 0, n)
		promotions := func() []model.AuditEntry {
			return get[model.AuditList](t, n, "/v1/cluster/audit?action=promote").Entries
		}

		_, err = super.Exec(t.Context(), "REVOKE INSERT ON coordination.audit FROM forgeyard_app")
		require.NoError(t, err)
		_, err = n.Ask(t.Context(), http.MethodPost, "/v1/cluster/promote", nil, model.PromoteRequest{Node: "nobody"}, nil)
		require.Error(t, err)
		n.Kill()
		require.NoError(t, n.Start(daemon.Start{}))
		waiting := promotions()
		require.Len(t, waiting, 1)
		require.Zero(t, waiting[0].Seq)
		require.Equal(t, "refused", waiting[0].Outcome)

		_, err = super.Exec(t.Context(), "GRANT INSERT ON coordination.audit TO forgeyard_app")
		require.NoError(t, err)
		f.Await("the record is stored, once", func() bool { list := promotions(); return len(list) == 1 && list[0].Seq > 0 })
		require.Equal(t, waiting[0].At, promotions()[0].At)
	})
}
