// Package participant implements a daemon's part in deployments. It holds the loaded modules, answers the coordinator's calls, keeps the live revision
// loaded, and delays the requests that need a module during a deployment. A single actor makes all changes to what is loaded.
package participant

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Views is the node's committed view of the cluster.
type Views interface {
	Self() cluster.Identity
	View() cluster.View
	Changes() (hint <-chan struct{}, stop func())
}

// Config holds a participant's settings and dependencies.
type Config struct {
	DB          record.DB
	Blobs       artifact.Kept // nil without an artifact store
	Views       Views
	Loader      loader.Loader
	Allow       bundle.Allowlist
	DataDir     string
	Build       string
	Coordinates bool
	Converge    bool // Converge makes the node load the live revision by itself. If it is false, a node on another revision stays unready.

	Timeout            time.Duration // Timeout limits one phase of a deployment.
	TokenTTL           time.Duration
	RetryMin, RetryMax time.Duration // These limit the backoff between attempts to load the live revision.

	Changed func()              // Changed is called after this node has marked a timed-out deployment as failed in PostgreSQL.
	Fenced  func(time.Duration) // Fenced is called after each deployment. Its argument is how long the node was unready because of that deployment.
	Logger  *slog.Logger
	Now     func() time.Time
}

// Node holds this daemon's local state in deployments. It is kept outside the actors, so that the data
// needed for a rollback survives an actor's restart.
type Node struct {
	cfg     Config
	mailbox chan func()
	wake    *loop.Wake // wakes the actor that keeps this node on the live revision

	ctx    context.Context // the context for loading bundles, which can outlive the call that began it
	cancel context.CancelFunc
	work   tasks.Children

	downloads atomic.Int64 // bundles written to the cache
	// included reports whether every future deployment will include this node. It is set once the node, as
	// a cluster member, has read the live revision.
	included atomic.Bool

	mu      sync.Mutex
	changed chan struct{} // closed and replaced on every change that requests may wait for
	// The field "version" counts changes to the node's state. The result of a database read is discarded as stale if the count rose during the read.
	version uint64

	current     *Generation
	predecessor *Generation
	staged      []*staging // the bundles that are loading, or loaded but not active; newest last
	open        map[string]*transaction
	settled     []settlement // the outcomes of finished deployments; newest last
	unverified  bool         // true if a rollback failed, so that the loaded revision is unknown

	live      model.Target // the live revision, according to PostgreSQL or the last Finalize call
	deploying string       // the deployment that PostgreSQL showed in flight
	checked   time.Time    // the time of the last read of PostgreSQL; zero before the first
	deployed  bool         // whether the data directory records an earlier deployment
	failure   error        // the error of the last attempt to load the live revision
}

// New returns a participant without modules. Call Boot before it serves requests.
func New(ctx context.Context, cfg Config) (*Node, error) {
	empty, err := cfg.Loader.Load(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("load the empty module set: %w", err)
	}
	n := &Node{
		cfg: cfg, mailbox: make(chan func()), wake: loop.NewWake(), changed: make(chan struct{}), open: map[string]*transaction{},
		current: newGeneration(&bundle.Artifact{}, empty, nil),
	}
	n.ctx, n.cancel = context.WithCancel(context.Background())
	n.removeLeftovers()
	n.deployed = n.readFence()
	return n, nil
}

// Close releases all modules. The actors must have stopped.
func (n *Node) Close() {
	n.cancel()
	n.work.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, t := range n.open {
		t.release()
	}
	for _, s := range n.staged {
		s.generation.Release()
	}
	n.predecessor.Release()
	n.current.Release()
}

// Wake makes the node reread the live revision from PostgreSQL soon.
func (n *Node) Wake() { n.wake.Notify() }

// Run executes queued changes to this node's policy modules one at a time, until ctx is done. Examples are applying a revision and rolling it back.
func (n *Node) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case job := <-n.mailbox:
			job()
		}
	}
}

var errPanicked = errors.New("this node's deployment participant panicked")

// onActor runs f on the participant actor. Once f has started, it runs to completion even if ctx is cancelled.
func (n *Node) onActor(ctx context.Context, f func(context.Context) error) error {
	done := make(chan error, 1)
	job := func() {
		err := errPanicked
		defer func() { done <- err }()
		bounded, cancel := context.WithTimeout(n.ctx, n.cfg.Timeout)
		defer cancel()
		err = f(bounded)
	}
	select {
	case n.mailbox <- job:
		return <-done
	case <-ctx.Done():
		return ctx.Err()
	}
}

// update changes the state under the lock, and wakes the waiting requests.
func (n *Node) update(change func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change()
	n.notifyWaiters()
}

// notifyWaiters wakes the requests that wait for a change of state. The caller must hold mu.
func (n *Node) notifyWaiters() {
	n.version++
	close(n.changed)
	n.changed = make(chan struct{})
}

// Caller identifies the process that made a call, from its certificate and handshake.
type Caller struct {
	Node        fsm.NodeID
	Incarnation fsm.IncarnationID
}

// Handle answers one call of the coordinator.
func (n *Node) Handle(ctx context.Context, from Caller, m Method, r Request) (reply Reply, err error) {
	if m == Inspect {
		n.Refresh(ctx)
		return Reply{Report: n.Report()}, nil
	}
	if err := n.awaitEpoch(ctx, r); err != nil {
		return reply, err
	}
	if m == Stage {
		if err = n.authorize(from, r); err == nil {
			err = n.stageCandidate(ctx, r.Binding.Candidate)
		}
		return Reply{Report: n.Report()}, err
	}
	err = n.onActor(ctx, func(ctx context.Context) (err error) {
		// Authorize the caller inside the actor, because the caller may have lost the coordinator role while the call was queued.
		if err = n.authorize(from, r); err == nil {
			reply, err = n.step(ctx, m, r)
			reply.Report = n.Report()
		}
		return err
	})
	return reply, err
}

// awaitEpoch waits until this node's view has caught up with the caller's epoch.
func (n *Node) awaitEpoch(ctx context.Context, r Request) error {
	hint, stop := n.cfg.Views.Changes()
	defer stop()
	for {
		if v := n.cfg.Views.View(); v.Generation != r.Generation || v.Epoch >= r.Epoch {
			return nil
		}
		select {
		case <-ctx.Done():
			return ErrRefused.Because("this node has not seen epoch %d", r.Epoch)
		case <-hint:
		}
	}
}

// authorize accepts only the process that owns the role at exactly the call's epoch.
func (n *Node) authorize(from Caller, r Request) error {
	v := n.cfg.Views.View()
	grant := v.Role(fsm.DeploymentCoordinator)
	if v.Generation != r.Generation || grant.Epoch != r.Epoch || !grant.HeldBy(from.Node, from.Incarnation) {
		return cluster.ErrFenced.Because("node %s does not own %s at epoch %d; the role is at epoch %d", from.Node, grant.Role, r.Epoch, grant.Epoch)
	}
	return nil
}
