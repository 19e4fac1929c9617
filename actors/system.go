// This file configures, starts and stops a daemon's actor system.

package actors

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// ExitRootDied is the exit code of a process whose root supervisor has failed. Such a process can no longer control its
// roles, so another node must take them over.
const ExitRootDied = 70

// Config holds the dependencies and settings of a System.
type Config struct {
	// Trees says which role instances should run, and receives their lifecycle events. Daemons pass their
	// [cluster.Service].
	Trees cluster.Trees
	// Backend provides the committed view, and commits role assignments while this node is the leader.
	Backend cluster.Backend
	// Roles lists the roles that this binary can run.
	Roles []RoleSpec

	// Services run on this node regardless of the roles that it owns.
	Services []Service

	// Background optionally holds work that no actor supervises. [System.Tree] includes its failures.
	Background *Background

	// NewPlanner creates a Planner each time this node becomes the leader. Daemons use [Placement.Begin].
	NewPlanner func() Planner

	// Reconciler runs the consistency checks while this node leads. If it is nil, no reconciler actor is started.
	Reconciler Reconciler

	// Tracer receives the lifecycle events of role instances. If it is nil, nothing is traced.
	Tracer trace.Tracer
	// Logger must not block. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Now defaults to time.Now. Its results must have a monotonic clock reading.
	Now func() time.Time
	// Exit terminates the process after the root has failed. It must not wait for this system to stop. If it is nil,
	// the failure is only logged.
	Exit func(code int, reason string)

	// Budget limits the restarts of each actor and loop. It defaults to 3 in 10 s.
	Budget Budget
	// Backoff is the delay between restarts of a loop, and between attempts to become active. By default it doubles
	// from 500 ms to 5 s.
	Backoff Backoff
	// BringUp is how long Raise and Reconcile are retried before the role is released. It defaults to 8 s.
	BringUp time.Duration
	// Reload is how often the actors reread the view and the leader plans, in case a notification was lost. It defaults
	// to 1 s.
	Reload time.Duration
	// Tick is how often the leader plans role assignments while [Planner.Settled] reports false. It defaults to 100 ms.
	Tick time.Duration
	// Sweep is how often the reconciler runs while it finds no problems. It defaults to 30 s.
	Sweep time.Duration
	// AllowCrash enables Crash and Stall. Set it only in chaos tests.
	AllowCrash bool
}

// stopGrace is how long a role actor that was asked to stop may handle its queued messages before it is stopped by
// force.
const stopGrace = time.Second

func (c Config) withDefaults() Config {
	if c.Tracer == nil {
		c.Tracer = trace.Discard
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Exit == nil {
		c.Exit = func(int, string) {}
	}
	if c.Budget == (Budget{}) {
		c.Budget = Budget{Restarts: 3, Window: 10 * time.Second}
	}
	if c.Backoff == (Backoff{}) {
		c.Backoff = Backoff{First: 500 * time.Millisecond, Max: 5 * time.Second}
	}
	c.BringUp = orDefault(c.BringUp, 8*time.Second)
	c.Reload = orDefault(c.Reload, time.Second)
	c.Tick = orDefault(c.Tick, 100*time.Millisecond)
	c.Sweep = orDefault(c.Sweep, 30*time.Second)
	return c
}

func orDefault(d, fallback time.Duration) time.Duration {
	if d == 0 {
		return fallback
	}
	return d
}

// System is a running actor system. All methods are safe for concurrent use.
type System struct {
	cfg   Config
	self  cluster.Identity
	log   *slog.Logger
	proto *actor.ActorSystem

	registry registry
	roles    []*roleState // one for each role, in the order of Config.Roles
	leader   leaderState
	services []*serviceState

	root     *actor.PID
	rootGone chan struct{} // closed when the root actor has stopped

	stopping     atomic.Bool
	stopOnce     sync.Once
	exitOnce     sync.Once // ensures that Exit is called only once after the root has failed
	stopNotifier context.CancelFunc
	work         sync.WaitGroup // tracks every goroutine that the system starts
	unsubscribe  func()
	deadLetters  atomic.Uint64
	unhandled    atomic.Uint64
}

// Start starts the actor system, and returns once the root actor has been spawned. From then on, role instances start
// and stop as the committed view changes.
func Start(cfg Config) (*System, error) {
	if cfg.Trees == nil || cfg.Backend == nil || cfg.NewPlanner == nil {
		return nil, errors.New("actors: Config.Trees, Config.Backend and Config.NewPlanner are required")
	}
	cfg = cfg.withDefaults()
	s := &System{
		cfg:      cfg,
		self:     cfg.Backend.Self(),
		log:      cfg.Logger.With("component", "actors"),
		rootGone: make(chan struct{}),
	}
	seen := map[fsm.Role]bool{}
	for _, spec := range cfg.Roles {
		if err := spec.check(); err != nil {
			return nil, err
		}
		if seen[spec.Role] {
			return nil, fmt.Errorf("actors: role %s has two specs", spec.Role)
		}
		seen[spec.Role] = true
		s.roles = append(s.roles, newRoleState(spec))
	}
	var err error
	if s.services, err = newServices(cfg.Services); err != nil {
		return nil, err
	}
	s.proto = newProtoSystem(s.log)
	s.unsubscribe = s.countDeadLetters()

	props := s.props(&record{path: pathRoot, kind: model.KindRoot, onStopped: func() { close(s.rootGone) }},
		func() actor.Actor { return &root{sys: s} })
	pid, err := s.proto.Root.SpawnNamed(props, pathRoot)
	if err != nil {
		return nil, fmt.Errorf("actors: spawn the root: %w", err)
	}
	s.root = pid
	s.startNotifier()
	return s, nil
}

// Stop shuts the actor system down. It first gives up every role and stops the role instances, and then
// stops the remaining actors. It returns when all actors and their goroutines have exited. If ctx is
// done first, the error lists those that are still running. None of them has an active guard any more.
func (s *System) Stop(ctx context.Context) error {
	s.stopOnce.Do(func() {
		s.stopping.Store(true) // From here on, no role instance starts.
		for _, rs := range s.roles {
			s.retire(rs)
		}
	})
	for _, rs := range s.roles {
		if err := s.await(ctx, rs.vacant()); err != nil {
			return err
		}
	}
	s.stopNotifier()          // The watcher receives no more ticks.
	s.proto.Root.Stop(s.root) // This stops its children in the reverse order of their start.
	if err := s.await(ctx, s.rootGone); err != nil {
		return err
	}
	idle := make(chan struct{})
	go func() { // This goroutine does not leak: it exits as soon as the last goroutine that it waits for does.
		s.work.Wait()
		<-time.After(2 * throttleInterval) // The engine has no way to wait for the goroutine of its throttle.
		close(idle)
	}()
	if err := s.await(ctx, idle); err != nil {
		return err
	}
	s.unsubscribe()
	return nil
}

func (s *System) await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("actors: %w: still running: %v", context.Cause(ctx), s.registry.paths())
	}
}

// DeadLetters returns the number of messages since Start that could not be delivered to an actor.
func (s *System) DeadLetters() uint64 { return s.deadLetters.Load() }

// Unhandled returns the number of messages since Start that an actor did not understand.
func (s *System) Unhandled() uint64 { return s.unhandled.Load() }

func (s *System) trace(kind trace.Kind, role fsm.Role, epoch fsm.Epoch, detail string) {
	s.cfg.Tracer.Trace(trace.Event{
		Node: s.self.Node, Incarnation: s.self.Incarnation,
		Kind: kind, Role: role, Epoch: epoch, Detail: detail,
	})
}

// send sends a message to the actor at path. If there is no such actor, it counts a dead letter without involving the
// engine.
func (s *System) send(path string, msg any) {
	if _, ok := s.registry.get(path); !ok {
		s.undelivered(path, msg)
		return
	}
	s.proto.Root.Send(s.pid(path), msg)
}

func (s *System) pid(path string) *actor.PID { return s.proto.NewLocalPID(processID(path)) }
