// This file tests that every check is silent on healthy facts and fires on its own fault.

package doctor

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// world holds the raw observations of the leader of a three-node cluster.
type world struct {
	health health.Input
	stored reconcile.Facts
	Input
}

func healthy() *world {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	w := &world{Input: Input{Now: now, Silent: map[string]string{}, Database: DatabaseFacts{Version: 150018, Fsync: true, Synchronous: true}}}
	v := fsm.View{ClusterID: cluster.NewClusterID(), Generation: 1, Index: 1000, Maintenance: fsm.Normal, LeaderEpoch: fsm.LeaderEpoch{Term: 2, Epoch: 4}}
	for _, name := range []string{"a", "b", "c"} {
		m := fsm.Member{Node: cluster.NewNodeID(), Incarnation: cluster.NewIncarnationID(), Name: name, Role: fsm.Voter, State: fsm.Active, Build: "v1"}
		v.Members = append(v.Members, m)
		w.health.Facts.Peers = append(w.health.Facts.Peers, health.PeerFact{Node: m.Node, MatchIndex: v.Index})
		w.Nodes = append(w.Nodes, diagnosis.NodeFacts{Name: name, Leader: "a", Index: v.Index, SnapshotEvery: 1000, Machine: diagnosis.MachineFacts{
			CertExpires: now.AddDate(1, 0, 0), AuthorityExpires: now.AddDate(9, 0, 0), DiskFree: 1 << 30, UDPBuffer: 8 << 20,
		}})
	}
	a := v.Members[0]
	v.Leader, v.Roles = a.Node, []fsm.RoleGrant{{Role: fsm.SchedulerLeader, Epoch: 5, Owner: a.Node, Incarnation: a.Incarnation}}
	w.health.Self, w.health.Now = cluster.Identity{Node: a.Node, Incarnation: a.Incarnation, Name: "a"}, now
	w.health.View = cluster.View{View: v, Confirmed: now, KnownLeader: a.Node}
	w.health.Facts.From, w.health.Facts.Applied = a.Node, v.Index
	w.health.Own = cluster.HealthReport{PGWritable: true, Roles: []cluster.RoleStatus{{Role: fsm.SchedulerLeader, Epoch: 5, State: cluster.GuardActive}}}
	w.stored.Epochs = map[fsm.Role]health.StoredEpochs{fsm.SchedulerLeader: {Fence: health.Stamp{Generation: 1, Epoch: 5}}}
	return w
}

func (w *world) input() Input {
	in := w.Input
	in.Status, in.View, in.Database.Epochs = health.Build(w.health), w.health.View.View, w.stored.Epochs
	in.Disputes = reconcile.Compare(in.View, &w.stored)
	return in
}

func (w *world) fenceAt(e fsm.Epoch) {
	w.stored.Epochs[fsm.SchedulerLeader] = health.StoredEpochs{Fence: health.Stamp{Generation: 1, Epoch: e}}
}

func TestEachCheckFiresOnItsFault(t *testing.T) {
	faults := map[string]func(*world){
		"quorum": func(w *world) {
			w.health.View.KnownLeader, w.health.View.Confirmed = fsm.NodeID{}, w.Now.Add(-time.Minute)
		},
		"members-reachable": func(w *world) { w.health.Facts.Peers[1].ContactMS = 9000 },
		"leader-agreed":     func(w *world) { w.Nodes[2].Leader = "" },
		"voter-count":       func(w *world) { w.health.View.Members[2].Role = fsm.Learner },
		"replication":       func(w *world) { w.health.Facts.Peers[1].MatchIndex = 1 },
		"member-states":     func(w *world) { w.health.View.Members[2].State = fsm.Draining },
		"links":             func(w *world) { w.Nodes[1].CannotReach = map[string]string{"c": "timeout"} },
		"clocks":            func(w *world) { w.Nodes[1].Skew = -time.Minute },
		"udp-buffer":        func(w *world) { w.Nodes[1].Machine.UDPBuffer = 212992 },
		"roles-active":      func(w *world) { w.health.Own.Roles = nil },
		"role-owners":       func(w *world) { w.health.View.Roles[0].Incarnation = cluster.NewIncarnationID() },
		"exclusive-operations": func(w *world) {
			w.health.View.Exclusive = []fsm.ExclusiveLease{{Scope: fsm.GlobalGcCoordination, Owner: cluster.NewNodeID(), Epoch: 3}}
		},
		"maintenance":       func(w *world) { w.health.View.Maintenance = fsm.ReadOnly },
		"actors":            func(w *world) { w.Nodes[0].Actors = []diagnosis.ActorFact{{Path: "watcher", Waiting: time.Minute}} },
		"postgres-writable": func(w *world) { w.Nodes[1].PostgresError = "connection refused" },
		"postgres-version":  func(w *world) { w.Database.Version = 130004 },
		"schema":            func(w *world) { w.Database.MissingParts = []string{"release"} },
		"durability":        func(w *world) { w.Database.Synchronous, w.Replication.Senders = false, 1 },
		"connections":       func(w *world) { w.Database.Connections.PerDaemon = 25 },
		"epochs":            func(w *world) { w.fenceAt(99) },
		"disk":              func(w *world) { w.Nodes[1].Machine.DiskFree = 1 << 20 },
		"snapshots":         func(w *world) { w.Nodes[1].Index = 9000 },
		"content-store":     func(w *world) { w.Nodes[1].ContentError = "no such bucket" },
		"certificates":      func(w *world) { w.Nodes[2].Machine.CertExpires = w.Now.AddDate(0, 0, 6) },
		"configuration":     func(w *world) { w.Nodes[0].ConfigWarnings = []string{"no artifact store"} },
		"answers":           func(w *world) { w.Nodes, w.Silent["c"] = w.Nodes[:2], "unknown method" },
		"readiness": func(w *world) {
			w.Nodes[0].Unready = []diagnosis.Unready{{Check: "deployment", Reason: "not converged"}}
		},
		"elections":   func(w *world) { w.health.Elections = 18 },
		"jobs":        func(w *world) { w.health.Found = []health.Finding{{Code: health.CodeNoAgent, Severity: failure}} },
		"channels":    func(w *world) { w.health.Found = []health.Finding{{Code: health.CodeChannel, Severity: failure}} },
		"store-site":  func(w *world) { w.health.Found = []health.Finding{{Code: health.CodeStoreSite, Severity: failure}} },
		"store-space": func(w *world) { w.Nodes[1].StoreSpace = diagnosis.Space{Size: 100 << 30, Free: 9 << 30} },
		"receivers":   func(w *world) { w.Settings.Installed = true },
		"versions":    func(w *world) { w.health.View.Members[1].Build = "v2" },
		"modules":     func(w *world) { w.Nodes[0].Findings = []health.Finding{{Code: codeActor, Severity: warning}} },

		"standbys":      func(w *world) { w.Replication = replication(0, 0, store.ServerStalled) },
		"single-points": func(w *world) { w.Settings.Installed, w.Locations.Store = true, "a" },
	}
	sound := Examine(healthy().input())
	require.Empty(t, sound.Findings())
	require.Len(t, faults, len(sound.Checks))
	for _, c := range sound.Checks {
		require.Equal(t, diagnosis.OK, c.Result, c.ID)
		require.Contains(t, faults, c.ID)
		w := healthy()
		faults[c.ID](w)
		checks := Examine(w.input()).Checks
		require.NotEmpty(t, checks[slices.IndexFunc(checks, func(x diagnosis.Check) bool { return x.ID == c.ID })].Findings, c.ID)
	}
}

func TestReportListsTheRootCauseFirst(t *testing.T) {
	w := healthy()
	w.health.Own.PGWritable, w.health.Own.Roles, w.Database.Error = false, nil, "connection refused"
	in := w.input()
	r := Examine(in)
	require.Equal(t, []diagnosis.Category{diagnosis.Postgres, diagnosis.Quorum}, r.Categories()[:2])
	require.Equal(t, health.CodePostgresMissing, r.Findings()[0].Code)
	require.Equal(t, health.CodeRoleInactive, r.Findings()[1].Code)
	require.Equal(t, "a cannot write to PostgreSQL", in.Status.Reasons[0])
}

func TestRoleDiagnosisNamesTheFirstFailedPrecondition(t *testing.T) {
	for broken, plant := range map[string]func(*world){
		"quorum":    func(w *world) { w.health.View.Confirmed = w.Now.Add(-time.Minute) },
		"grant":     func(w *world) { w.health.View.Roles = nil },
		"epoch":     func(w *world) { w.health.View.LeaderEpoch.Epoch = 6 },
		"fence row": func(w *world) { w.fenceAt(3) },
		"actor":     func(w *world) { w.health.Own.Roles[0].State = cluster.GuardFenced },
		"":          func(*world) {},
	} {
		w := healthy()
		plant(w)
		in := w.input()
		row, err := FindRole(in.Status, "role/scheduler")
		require.NoError(t, err)
		why, got := Explain(in, row), ""
		for _, l := range why.Chain {
			if l.State == diagnosis.LinkBroken {
				got += l.Name
			}
		}
		require.Equal(t, broken, got)
		require.Equal(t, broken == "", why.Active)
	}
}

func TestDoctorVerifiesTheChecksumOfARealRaftSnapshot(t *testing.T) {
	dir := t.TempDir()
	files, err := raft.NewFileSnapshotStore(filepath.Join(dir, "raft"), 2, t.Output())
	require.NoError(t, err)
	_, carrier := raft.NewInmemTransport("")
	sink, err := files.Create(raft.SnapshotVersionMax, 42, 3, raft.Configuration{}, 1, carrier)
	require.NoError(t, err)
	_, err = sink.Write([]byte("state"))
	require.NoError(t, err)
	require.NoError(t, sink.Close())

	m := Inspect(dir, nil, "")
	require.Empty(t, m.DiskError)
	require.Equal(t, diagnosis.Snapshot{Index: 42, Size: 5, Taken: m.Snapshot.Taken}, m.Snapshot)

	require.NoError(t, os.WriteFile(filepath.Join(dir, "raft", "snapshots", sink.ID(), "state.bin"), []byte("stAte"), 0o600))
	found := ExamineLocal(diagnosis.NodeFacts{Name: "a", Machine: Inspect(dir, nil, "")}, time.Now()).Findings()
	require.Equal(t, codeSnapshot, found[0].Code)
	require.Contains(t, Inspect(filepath.Join(dir, "gone"), nil, "").DiskError, "no such file")
}
