// This file contains the simulated cluster for the property-based test. Its fake backends share one
// committed state, and the test controls when each backend sees a new view.

package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// modelFleet simulates a cluster's committed state, and keeps every past view of it. Nodes 1 and 2
// each run a Service under test. Node 3 is the Raft leader, and runs none.
type modelFleet struct {
	mu    sync.Mutex
	state *fsm.State
	term  uint64
	views []fsm.View
	since []time.Time // when each view became the newest
}

func newModelFleet(t require.TestingT) *modelFleet {
	y := &modelFleet{state: fsm.NewState(), term: 1}
	member := func(n byte) fsm.Member {
		return fsm.Member{Node: fsm.NodeID{n}, Incarnation: fsm.IncarnationID{n}, Name: fmt.Sprint("node-", n),
			Endpoint: fsm.Endpoint(fmt.Sprintf("10.0.0.%d:7443", n)), Protocol: fsm.VersionRange{Min: 1, Max: 1}, Role: fsm.Learner}
	}
	founder := member(3)
	founder.Role = fsm.Voter
	y.must(t, fsm.InitCluster{ClusterID: fsm.ClusterID{1}, Name: "yard", Founder: founder})
	for n := byte(1); n <= 2; n++ {
		y.must(t, fsm.AddLearner{ExpectedConfig: y.newest().Config, Member: member(n)})
		y.must(t, fsm.UpdateMember{Node: fsm.NodeID{n}, ExpectedIncarnation: fsm.IncarnationID{n}, State: fsm.Active})
		y.must(t, fsm.PromoteVoter{ExpectedConfig: y.newest().Config, Node: fsm.NodeID{n}})
	}
	y.elect(t)
	return y
}

func (y *modelFleet) propose(p fsm.Proposal) (cluster.Commit, error) {
	y.mu.Lock()
	defer y.mu.Unlock()
	index := uint64(len(y.views) + 1)
	res, err := y.state.Apply(index, y.term, p)
	var rejection *fsm.Rejection
	if errors.As(err, &rejection) {
		return cluster.Commit{}, cluster.FromRejection(rejection)
	}
	y.views, y.since = append(y.views, y.state.View()), append(y.since, time.Now())
	return cluster.Commit{Result: res, Index: index, Term: y.term}, err
}

func (y *modelFleet) must(t require.TestingT, c fsm.Command) fsm.Result {
	commit, err := y.propose(fsm.Proposal{Request: cluster.NewRequestID(), Command: c})
	require.NoError(t, err, "%s", c.Kind())
	return commit.Result
}

func (y *modelFleet) elect(t require.TestingT) {
	y.term++
	y.must(t, fsm.BumpEpoch{Term: y.term, ExpectedEpoch: y.newest().LeaderEpoch.Epoch, Node: fsm.NodeID{3}, Incarnation: fsm.IncarnationID{3}})
}

func (y *modelFleet) newest() fsm.View {
	v, _ := y.at(y.last())
	return v
}

func (y *modelFleet) last() int {
	y.mu.Lock()
	defer y.mu.Unlock()
	return len(y.views) - 1
}

// at returns the i-th view and the time until which it was current. For the newest view, it returns the present time.
func (y *modelFleet) at(i int) (v fsm.View, until time.Time) {
	y.mu.Lock()
	defer y.mu.Unlock()
	if i < 0 {
		return fsm.View{}, time.Now()
	}
	if i == len(y.views)-1 {
		return y.views[i], time.Now()
	}
	return y.views[i], y.since[i+1]
}

// fate is the simulated outcome of a proposal: it is committed, it is lost, or its reply is lost.
type fate int

const (
	committed  fate = iota
	lostBefore      // the proposal never reaches the leader
	lostAfter       // the proposal is committed, but the reply is lost
	fates
)

// process simulates one daemon: a Service on top of a fake Backend. The test decides when the Backend sees each new view.
type process struct {
	cluster.Backend // The embedded Backend is nil. This type overrides every method that the Service calls.
	modelFleet      *modelFleet
	self            cluster.Identity
	hints           cluster.Hints
	service         *cluster.Service
	trees           *trees
	rec             *trace.Recorder

	mu      sync.Mutex
	newest  int  // the newest view that has been delivered
	shown   int  // the view that View returns now, which is older if views arrive out of order
	follows bool // whether every view is delivered immediately
	cut     time.Time
	gone    bool // whether the process was killed
	ended   bool
	fate    fate
	exits   int
	guards  []cluster.RoleGuard
	spent   map[cluster.RoleGuard]bool // the guards that have failed a check
	minted  map[fsm.Role]fsm.Epoch
	refused int
}

func (y *modelFleet) start(node byte, inc fsm.IncarnationID) *process {
	p := &process{
		modelFleet: y, self: cluster.Identity{Cluster: fsm.ClusterID{1}, Node: fsm.NodeID{node}, Incarnation: inc}, rec: &trace.Recorder{},
		newest: -1, shown: -1, spent: map[cluster.RoleGuard]bool{}, minted: map[fsm.Role]fsm.Epoch{},
	}
	p.service = cluster.NewService(cluster.ServiceConfig{Backend: p, Tracer: p.rec, Roles: fsm.Roles(), Exit: func(int, string) { p.locked(func() { p.exits++ }) }})
	p.service.Start()
	p.trees = startTrees(p.service, p.rec)
	return p
}

func (p *process) locked(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	f()
}

func (p *process) Self() cluster.Identity { return p.self }

func (p *process) Changes() (<-chan struct{}, func()) { return p.hints.Subscribe() }

func (p *process) Leadership() (cluster.Leadership, bool) { return cluster.Leadership{}, false }

func (p *process) View() cluster.View {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.follows {
		p.newest, p.shown = p.modelFleet.last(), p.modelFleet.last()
	}
	v, _ := p.modelFleet.at(p.shown)
	return cluster.View{View: v}
}

// Confirmed returns a time at which this process's newest view was known to be up to date. Real backends must give the same guarantee.
func (p *process) Confirmed() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, current := p.modelFleet.at(p.newest)
	if p.newest < 0 {
		return time.Time{}
	}
	if !p.cut.IsZero() && p.cut.Before(current) {
		return p.cut
	}
	return current
}

func (p *process) Propose(_ context.Context, proposal fsm.Proposal) (cluster.Commit, error) {
	p.mu.Lock()
	unreachable, fate := p.gone || !p.cut.IsZero(), p.fate
	p.fate = committed
	p.mu.Unlock()
	if unreachable || fate == lostBefore {
		return cluster.Commit{}, cluster.ErrNoQuorum
	}
	commit, err := p.modelFleet.propose(proposal)
	if fate == lostAfter {
		return cluster.Commit{}, cluster.ErrTimeout.Wrap(nil, "")
	}
	return commit, err
}

// kill stops the process abruptly, so that it can no longer reach the others.
func (p *process) kill() {
	p.locked(func() { p.gone = true })
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.end(ctx) // This fails, because a killed process cannot release its roles.
}

// close shuts the process down gracefully, which releases its roles.
func (p *process) close() error {
	p.locked(func() { p.follows = true })
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return p.end(ctx)
}

func (p *process) end(ctx context.Context) error {
	p.ended = true
	p.trees.release()
	err := p.service.Close(ctx)
	p.trees.stop()
	return err
}

// look tries to acquire a guard for each role, and then checks the invariants of all guards acquired so far.
func (p *process) look(t *rapid.T) {
	given, _ := p.modelFleet.at(p.newest)
	for _, role := range fsm.Roles() {
		g, err := p.service.AcquireRole(context.Background(), role)
		if err != nil {
			continue
		}
		if !slices.Contains(p.guards, g) {
			require.Greater(t, g.Epoch(), p.minted[role], "an epoch was minted again, or an older one")
			p.minted[role] = g.Epoch()
			p.guards = append(p.guards, g)
		}
	}
	usable := map[fsm.Role]fsm.Epoch{}
	for _, g := range p.guards {
		if g.CheckGranted() != nil {
			p.spent[g] = true
			p.refused++
			require.Error(t, g.Check())
			require.Error(t, g.Context().Err(), "the guard refuses and its context lives")
			continue
		}
		require.False(t, p.spent[g], "%s epoch %d is usable again", g.Role(), g.Epoch())
		require.False(t, p.gone, "a guard of a process that has ended")
		require.Zero(t, usable[g.Role()], "two usable guards of %s", g.Role())
		usable[g.Role()] = g.Epoch()
		grant := given.Role(g.Role())
		require.True(t, grant.HeldBy(p.self.Node, p.self.Incarnation) && grant.Epoch == g.Epoch(),
			"%s epoch %d is usable under a view that gives it to %s epoch %d", g.Role(), g.Epoch(), grant.Owner, grant.Epoch)
		require.LessOrEqual(t, time.Since(p.Confirmed()), cluster.ConfirmationBound)
	}
	require.False(t, p.trees.doubled.Load(), "two trees of a role")
	require.Zero(t, p.exits)
}
