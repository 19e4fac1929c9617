// The doctor module: it gathers the facts of this node, of the others and of PostgreSQL, each within a deadline.

package daemon

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// methodDescribe asks a node for its doctor.NodeFacts.
const methodDescribe = "describe"

// describeTimeout is how long a node looks at itself; it leaves the asker time for the round trip.
const describeTimeout = doctor.AskTimeout * 7 / 10

// examiner is the doctor.Source of a daemon.
type examiner struct {
	d       *Daemon
	started atomic.Bool // the daemon has all its parts
	looks   looks

	mu         sync.Mutex
	inspection *inspection // under way; at most one, for a disk that hangs would collect a goroutine for each question
}

type inspection struct {
	done  chan struct{}
	facts doctor.MachineFacts
}

func (d *Daemon) doctorModule(context.Context) (Module, error) {
	d.examiner = &examiner{d: d}
	d.examiner.watchSymptoms()
	if d.endpoint != nil {
		d.endpoint.Handle(transport.FamilyControl, methodDescribe, func(ctx context.Context, _ transport.Peer, _ []byte) (any, error) {
			if !d.examiner.started.Load() {
				return nil, errNoView
			}
			return json.Marshal(d.examiner.describe(ctx))
		})
	}
	return Module{Name: "doctor", Routes: slices.Concat(doctor.Routes(d.examiner), d.audit.Routes()), Collectors: []prometheus.Collector{d.examiner}}, nil
}

// Status is the status and the view that it was built from.
func (e *examiner) Status(ctx context.Context) (health.ClusterStatus, fsm.View) {
	in := e.d.observer.Observe(ctx)
	return health.Build(in), in.View.View
}

// Probe returns the members that answer now.
func (e *examiner) Probe(ctx context.Context) membership.Reachable {
	var control membership.Control
	if e.d.endpoint != nil {
		control = e.d.endpoint
	}
	return membership.Probe(ctx, control, e.d.backend.View().View, e.d.self.Node)
}

// History reads the history, or what the view shows of it while PostgreSQL is away.
func (e *examiner) History(ctx context.Context) doctor.History {
	status, _ := e.Status(ctx)
	ctx, cancel := context.WithTimeout(ctx, doctor.AskTimeout)
	defer cancel()
	return doctor.ReadHistory(ctx, e.d.store, status)
}

// Gather asks everybody at once, so that no dead node delays the answer beyond doctor.AskTimeout.
func (e *examiner) Gather(ctx context.Context) doctor.Input {
	d := e.d
	ask, cancel := context.WithTimeout(ctx, doctor.AskTimeout)
	defer cancel()
	in := doctor.Input{Silent: map[string]string{}}
	var wg sync.WaitGroup
	var mu sync.Mutex
	note := func(name string, facts doctor.NodeFacts, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err != nil {
			in.Silent[name] = err.Error()
			return
		}
		in.Nodes = append(in.Nodes, facts)
	}
	wg.Go(func() { note(d.self.Name, e.describe(ask), nil) })
	for _, m := range d.backend.View().Members {
		if m.Node != d.self.Node && d.endpoint != nil {
			wg.Go(func() {
				facts, err := e.ask(ask, m.Node)
				note(membership.Name(m), facts, err)
			})
		}
	}
	var found []health.Finding
	wg.Go(func() { found = e.symptoms(describeTimeout) })
	var stored *reconcile.Facts
	wg.Go(func() {
		database, facts := doctor.ReadDatabase(ask, d.store, d.out.Now)
		if in.Database = database; database.Error == "" {
			stored = &facts
		}
	})
	wg.Wait()
	// The view is read after the database, or a fence that was raised meanwhile would seem to be ahead of it.
	observed := d.observer.Observe(ctx)
	observed.Found = found
	in.Status, in.View = health.Build(observed), observed.View.View
	in.Disputes, in.Now = reconcile.Compare(in.View, stored), d.out.Now()
	slices.SortFunc(in.Nodes, func(a, b doctor.NodeFacts) int { return strings.Compare(a.Name, b.Name) })
	return in
}

func (e *examiner) ask(ctx context.Context, node fsm.NodeID) (facts doctor.NodeFacts, err error) {
	var text []byte
	sent := e.d.out.Now()
	if err := e.d.endpoint.Call(ctx, node, transport.FamilyControl, methodDescribe, true, &text); err != nil {
		return facts, err
	}
	err = json.Unmarshal(text, &facts)
	facts.Skew = doctor.Skew(sent, facts.Clock, e.d.out.Now())
	return facts, err
}

// describe returns this node's facts within describeTimeout.
func (e *examiner) describe(ctx context.Context) doctor.NodeFacts {
	d := e.d
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	n := e.viewFacts()
	var wg sync.WaitGroup
	wg.Go(func() { n.Machine = e.machine(ctx) })
	wg.Go(func() {
		for _, r := range d.checks.Run(ctx) {
			if r.Err != nil {
				n.Unready = append(n.Unready, doctor.Unready{Check: r.Name, Reason: r.Err.Error()})
			}
		}
	})
	wg.Go(func() {
		if ok, _ := d.store.Writable(); !ok {
			n.PostgresError = "the last write probe failed"
			if _, err := d.store.Exec(ctx, "SELECT"); err != nil {
				n.PostgresError = err.Error()
			}
		}
	})
	wg.Go(func() {
		for _, find := range d.findings {
			n.Findings = append(n.Findings, find(ctx)...)
		}
	})
	if d.content != nil {
		answer := make(chan error, 1)
		d.work.Go(func() { answer <- d.content.store.Health(ctx) }) // a file system that hangs heeds no deadline
		select {
		case err := <-answer:
			if err != nil {
				n.ContentError = err.Error()
			}
		case <-ctx.Done():
			n.ContentError = "no answer within " + describeTimeout.String()
		}
	}
	wg.Wait()
	return n
}

// viewFacts is what this node knows without waiting for anything.
func (e *examiner) viewFacts() doctor.NodeFacts {
	d, local := e.d, e.d.observer.Local()
	name := func(id fsm.NodeID) string {
		if m, ok := local.View.Member(id); ok {
			return membership.Name(m)
		}
		return ""
	}
	n := doctor.NodeFacts{
		Node: d.self.Node, Name: d.self.Name, Clock: d.out.Now().Round(0), Leader: name(local.View.KnownLeader), Term: local.View.RaftTerm,
		Index: local.View.Index, CannotReach: map[string]string{}, ConfigWarnings: d.out.ConfigWarnings,
	}
	if own := name(d.self.Node); own != "" {
		n.Name = own
	}
	if d.distributed() {
		n.SnapshotEvery = uint64(d.cfg.Cluster.Snapshots.Entries)
	}
	for _, p := range local.Probes {
		if p.Err != "" {
			n.CannotReach[name(p.Node)] = p.Err
		}
	}
	for _, a := range d.system.Tree() {
		if a.Restarts > 0 || a.OldestMessageAge >= doctor.StuckActor {
			n.Actors = append(n.Actors, doctor.ActorFact{Path: a.Path, Waiting: a.OldestMessageAge, Restarts: a.Restarts, LastFailure: a.LastFailure})
		}
	}
	return n
}

func (e *examiner) machine(ctx context.Context) doctor.MachineFacts {
	d := e.d
	e.mu.Lock()
	if e.inspection == nil {
		i := &inspection{done: make(chan struct{})}
		e.inspection = i
		d.work.Go(func() {
			i.facts = doctor.Inspect(d.cfg.DataDir, d.out.Identity, d.cfg.Cluster.TLS.CA.Name)
			e.mu.Lock()
			defer e.mu.Unlock()
			e.inspection = nil
			close(i.done)
		})
	}
	current := e.inspection
	e.mu.Unlock()
	select {
	case <-current.done:
		return current.facts
	case <-ctx.Done():
		return doctor.MachineFacts{DataDir: d.cfg.DataDir, DiskError: "the disk did not answer within " + describeTimeout.Round(time.Millisecond).String()}
	}
}
