// This file gathers the facts of this node, of the others and of PostgreSQL, each within a deadline.

package doctor

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// methodDescribe asks a node for its NodeFacts.
const methodDescribe = "describe"

// describeTimeout limits a node's inspection of itself. It is below AskTimeout to leave time for the round trip.
const describeTimeout = AskTimeout * 7 / 10

// Status returns the status and the view that it was built from.
func (e *Examiner) Status(ctx context.Context) (health.ClusterStatus, fsm.View) {
	in := e.parts().Observer.Observe(ctx)
	return health.Build(in), in.View.View
}

// Probe returns the members that answer now.
func (e *Examiner) Probe(ctx context.Context) membership.Reachable {
	var control membership.Control
	if e.host.Endpoint != nil {
		control = e.host.Endpoint
	}
	return membership.Probe(ctx, control, e.host.Coordination.View().View, e.host.Self.Node)
}

// History returns the history of leaders and role owners. While PostgreSQL is unavailable, it has only what the Raft state shows.
func (e *Examiner) History(ctx context.Context) diagnosis.History {
	status, _ := e.Status(ctx)
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	return ReadHistory(ctx, e.host.Store, status)
}

// Gather queries all nodes and PostgreSQL concurrently, so that no dead node delays the answer beyond AskTimeout.
func (e *Examiner) Gather(ctx context.Context) Input {
	ask, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	in := Input{Silent: map[string]string{}, Settings: e.cfg.Settings, Resolve: resolver(ctx)}
	var wg tasks.Children
	var mu sync.Mutex
	note := func(name string, facts diagnosis.NodeFacts, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			in.Silent[name] = err.Error()
			return
		}
		in.Nodes = append(in.Nodes, facts)
	}
	wg.Go(func() { note(e.host.Self.Name, e.describe(ask), nil) })
	for _, m := range e.host.Coordination.View().Members {
		if m.Node != e.host.Self.Node && e.host.Endpoint != nil {
			wg.Go(func() {
				facts, err := e.ask(ask, m.Node)
				note(membership.Name(m), facts, err)
			})
		}
	}
	var found []health.Finding
	wg.Go(func() { found = e.symptoms(describeTimeout) })
	wg.Go(func() { in.Replication = e.host.Store.Replication(ask) })
	var stored *reconcile.Facts
	wg.Go(func() {
		database, facts := ReadDatabase(ask, e.host.Store, e.host.Now)
		in.Database = database
		if database.Error == "" {
			stored = &facts
		}
	})
	wg.Wait()
	in.HostDisks = e.hostDisks(ctx, in)
	// Read the Raft view after the database. Otherwise, if a role got a new epoch between the two reads, the database would wrongly seem to be ahead of Raft.
	observed := e.parts().Observer.Observe(ctx)
	observed.Found, observed.LastBackup = found, e.parts().LastBackup()
	in.Status, in.View = health.Build(observed), observed.View.View
	in.Locations = e.locate(in.Database, in.Replication, in.addresses())
	in.Disputes, in.Now = reconcile.Compare(in.View, stored), e.host.Now()
	slices.SortFunc(in.Nodes, func(a, b diagnosis.NodeFacts) int { return strings.Compare(a.Name, b.Name) })
	return in
}

func (e *Examiner) ask(ctx context.Context, node fsm.NodeID) (facts diagnosis.NodeFacts, err error) {
	var text []byte
	sent := e.host.Now()
	if err := e.host.Endpoint.Call(ctx, node, transport.FamilyControl, methodDescribe, true, &text); err != nil {
		return facts, err
	}
	err = json.Unmarshal(text, &facts)
	facts.Skew = Skew(sent, facts.Clock, e.host.Now())
	return facts, err
}

// describe returns this node's facts within describeTimeout.
func (e *Examiner) describe(ctx context.Context) diagnosis.NodeFacts {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	n := e.viewFacts()
	n.Addresses = ownAddresses()
	var wg tasks.Children
	wg.Go(func() { n.Machine = e.machine(ctx) })
	wg.Go(func() {
		n.Unready = e.parts().Unready(ctx)
	})
	wg.Go(func() {
		if ok, _ := e.host.Store.Writable(); !ok {
			n.PostgresError = "the last write probe failed"
			if _, err := e.host.Store.Exec(ctx, "SELECT"); err != nil {
				n.PostgresError = err.Error()
			}
		}
	})
	wg.Go(func() {
		for _, find := range e.parts().Findings {
			n.Findings = append(n.Findings, find(ctx)...)
		}
		n.FindingsIncomplete = ctx.Err() != nil
	})
	if e.host.Blobs != nil {
		store := e.inspectStore(ctx)
		n.StoreSpace, n.ContentError, n.ContentLatency = store.space, store.problem, store.latency
	}
	n.Connected = e.connected()
	wg.Wait()
	return n
}

// viewFacts returns the facts about this node that are available without blocking.
func (e *Examiner) viewFacts() diagnosis.NodeFacts {
	local := e.parts().Observer.Local()
	name := func(id fsm.NodeID) string {
		if m, ok := local.View.Member(id); ok {
			return membership.Name(m)
		}
		return ""
	}
	n := diagnosis.NodeFacts{
		Node: e.host.Self.Node, Name: e.host.Self.Name, Clock: e.host.Now().Round(0), Leader: name(local.View.KnownLeader), Term: local.View.RaftTerm,
		Index: local.View.Index, SnapshotEvery: e.cfg.SnapshotEvery, CannotReach: map[string]string{}, ConfigWarnings: e.parts().ConfigWarnings,
	}
	if own := name(e.host.Self.Node); own != "" {
		n.Name = own
	}
	for _, p := range local.Probes {
		if p.Err != "" {
			n.CannotReach[name(p.Node)] = p.Err
		}
	}
	for _, a := range e.parts().Actors.Tree() {
		fact := diagnosis.ActorFact{Path: a.Path, Waiting: a.OldestMessageAge, Restarts: a.Restarts, LastFailure: a.LastFailure, StalledFor: a.StalledFor}
		if a.KeepsFailing {
			fact.Failures = a.Failures
		}
		if a.Restarts > 0 || a.OldestMessageAge >= StuckActor || a.KeepsFailing || a.StalledFor > 0 {
			n.Actors = append(n.Actors, fact)
		}
	}
	return n
}
