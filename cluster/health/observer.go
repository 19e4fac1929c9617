// This file implements the Observer, which collects one node's knowledge in advance, so that a status request need not wait.

package health

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/placement"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The Observer's intervals and timeouts.
const (
	// ProbeInterval is how often Run probes every other member, and how long one probe may take.
	ProbeInterval = time.Second
	// AskTimeout is how long a status request waits for the information that only the leader has (Facts).
	AskTimeout = 500 * time.Millisecond
	// watchInterval is how often Run checks for a change of leader.
	watchInterval = 500 * time.Millisecond
)

// Coordination is the subset of cluster.Backend that an Observer uses.
type Coordination interface {
	Self() cluster.Identity
	View() cluster.View
	Leadership() (cluster.Leadership, bool)
	Reports() []cluster.NodeReport
	Peers() []cluster.Peer
}

// Config holds an Observer's dependencies and settings.
type Config struct {
	Coordination Coordination
	Own          func() cluster.HealthReport // returns this process's current report without blocking
	// Backoff returns the nodes that are temporarily excluded from roles after a failure. Only the leader knows them. It may be nil.
	Backoff func() []placement.Delay
	// Ask fetches the health Facts from the leader, if this node is not the leader itself. It is nil on a standalone node.
	Ask func(ctx context.Context, leader fsm.NodeID) (Facts, error)
	// Probe tries to reach a member; nil when there is no other node.
	Probe     func(ctx context.Context, n fsm.NodeID) error
	Election  time.Duration // election timeout; 0 means DefaultElection
	Now       func() time.Time
	Logger    *slog.Logger        // logs the loss of the quorum; may be nil
	RoleNames map[fsm.Role]string // the names of custom roles
	Installed bool                // whether "forgeyard init" created the fleet; see Input.Installed
}

// Observer collects one node's observations of the cluster. It is safe for concurrent use.
type Observer struct {
	cfg  Config
	lost time.Time // when the loss of the quorum was logged

	mu            sync.Mutex
	leader        fsm.NodeID
	since         time.Time  // when the known leader last changed; zero before the first observation
	leaderTerm    leaderTerm // the last leadership that was seen
	leaderChanges uint64     // the number of leaderships seen
	probes        map[fsm.NodeID]Probe
	elections     elections
}

// New returns an Observer. Call Run to start probing.
func New(cfg Config) *Observer {
	return &Observer{cfg: cfg, probes: map[fsm.NodeID]Probe{}}
}

// Run records changes of leader and probes the other members until ctx is cancelled. It returns after the last probe
// has finished.
func (o *Observer) Run(ctx context.Context) {
	ctx, cancel := context.WithCancelCause(ctx)
	probing := tasks.Children{Abort: cancel}
	defer probing.Wait()
	defer cancel(nil)
	probing.Go(func() { o.every(ctx, ProbeInterval, o.probeAll) })
	o.every(ctx, watchInterval, func(context.Context) { o.logQuorum(o.look()) })
}

func (o *Observer) every(ctx context.Context, d time.Duration, do func(context.Context)) {
	tick := tasks.NewTicker(d)
	defer tick.Stop()
	for {
		do(ctx)
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// look records the current leader.
func (o *Observer) look() cluster.View {
	v := o.cfg.Coordination.View()
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.since.IsZero() || v.KnownLeader != o.leader {
		o.leader, o.since = v.KnownLeader, o.cfg.Now()
	}
	if now := (leaderTerm{v.KnownLeader, v.RaftTerm}); !now.leader.IsZero() && now != o.leaderTerm {
		o.leaderTerm = now
		o.leaderChanges++
	}
	o.elections.see(v, o.cfg.Now())
	return v
}

// leaderTerm identifies one period of leadership by the leader and its Raft term. A node that is re-elected starts a new period.
type leaderTerm struct {
	leader fsm.NodeID
	term   uint64
}

// LeaderChanges returns the number of leaderships that this process has seen, including the first.
func (o *Observer) LeaderChanges() uint64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.leaderChanges
}

// probeAll probes all other members at once: one dead node must not delay the results of the others.
func (o *Observer) probeAll(ctx context.Context) {
	if o.cfg.Probe == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ProbeInterval)
	defer cancel()
	var wg tasks.Children
	self := o.cfg.Coordination.Self().Node
	for _, m := range o.cfg.Coordination.View().Members {
		if m.Node != self {
			wg.Go(func() { o.probe(ctx, m.Node) })
		}
	}
	wg.Wait()
}

func (o *Observer) probe(ctx context.Context, n fsm.NodeID) {
	began := o.cfg.Now()
	err := o.cfg.Probe(ctx, n)
	o.mu.Lock()
	defer o.mu.Unlock()
	now := o.cfg.Now()
	p, before := o.probes[n], o.probes[n].Err
	p.Node, p.Err = n, ""
	if err != nil {
		p.Err = fsm.Clip(err.Error(), fsm.MaxReason)
		p.RoundTrip = 0
	} else {
		p.LastOK = now
		p.RoundTrip = max(time.Nanosecond, now.Sub(began))
	}
	if p.Since.IsZero() || (p.Err == "") != (before == "") {
		p.Since = now
	}
	o.probes[n] = p
}

// NearestVoter returns the shortest round trip among the last probes of the other voters; 0 if none has
// answered. If even the shortest is long, this node's own network is slow.
func (o *Observer) NearestVoter(v fsm.View) (nearest time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range v.Members {
		took := o.probes[m.Node].RoundTrip
		if m.Role != fsm.Voter || took == 0 {
			continue
		}
		if nearest == 0 || took < nearest {
			nearest = took
		}
	}
	return nearest
}

// Facts returns the information that only the leader has. Its field From is zero if this node does not lead.
func (o *Observer) Facts() Facts {
	c := o.cfg.Coordination
	if _, leads := c.Leadership(); !leads {
		return Facts{}
	}
	now := o.cfg.Now()
	f := Facts{From: c.Self().Node, Applied: c.View().Index}
	for _, r := range c.Reports() {
		f.Reports = append(f.Reports, ReportFact{HealthReport: r.HealthReport, AgeMS: now.Sub(r.Received).Milliseconds()})
	}
	for _, p := range c.Peers() {
		fact := PeerFact{Node: p.Node, MatchIndex: p.MatchIndex, ContactMS: -1}
		if !p.LastContact.IsZero() {
			fact.ContactMS = now.Sub(p.LastContact).Milliseconds()
		}
		f.Peers = append(f.Peers, fact)
	}
	if o.cfg.Backoff == nil {
		return f
	}
	for _, d := range o.cfg.Backoff() {
		f.Backoff = append(f.Backoff, BackoffFact{Role: d.Role, Node: d.Node, Failures: d.Failures, LeftMS: d.Until.Sub(now).Milliseconds()})
	}
	return f
}

// Observe gathers the data from which the cluster's health status is computed. It blocks only on a
// Raft follower, which queries the leader and waits up to AskTimeout.
func (o *Observer) Observe(ctx context.Context) Input {
	in := o.Local()
	if leader := in.View.KnownLeader; in.Facts.From.IsZero() && !leader.IsZero() && o.cfg.Ask != nil && leader != in.Self.Node {
		in.Facts = o.ask(ctx, leader)
		in.Now = o.cfg.Now()
	}
	return in
}

// Local gathers what this node knows without asking another one. It never waits.
func (o *Observer) Local() Input {
	v := o.look()
	in := Input{
		Self: o.cfg.Coordination.Self(), View: v, Own: o.cfg.Own(), Facts: o.Facts(), Election: o.cfg.Election, Now: o.cfg.Now(),
		RoleNames: o.cfg.RoleNames, Installed: o.cfg.Installed,
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	in.LeaderSince, in.Elections = o.since, len(o.elections.at)
	for _, m := range v.Members {
		if p, ok := o.probes[m.Node]; ok {
			in.Probes = append(in.Probes, p)
		}
	}
	return in
}

// ask fetches the members' health reports and replication progress from the leader. It returns the zero Facts if that node does not answer in
// time or no longer leads. The status is then based on this node's own probes.
func (o *Observer) ask(ctx context.Context, leader fsm.NodeID) Facts {
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	f, err := o.cfg.Ask(ctx, leader)
	if err != nil || f.From != leader {
		return Facts{}
	}
	return f
}
