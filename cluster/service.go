// This file defines the Service, which runs the lifecycle of every role. Nothing else creates or revokes guards.

package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
)

// These are the intervals and limits of the Service.
const (
	// reloadInterval is how often the Service rereads the view, in case a change notification was lost.
	// Noticing a reassigned role this late is safe, because PostgreSQL rejects the former owner's writes.
	reloadInterval = 500 * time.Millisecond
	// unconfirmedPoll is the polling interval while a role is waiting for the quorum to confirm that this node's view is current.
	unconfirmedPoll = 20 * time.Millisecond
	// defaultStopTimeout is how long a role instance may take to stop after its guard is revoked.
	defaultStopTimeout = 10 * time.Second
	// exitTreeHung is the exit code of a process that cannot stop one of its role instances (EX_SOFTWARE).
	exitTreeHung = 70
)

// ServiceConfig holds the dependencies and settings of a Service.
type ServiceConfig struct {
	Backend Backend
	// Tracer receives the lifecycle events of all guards. If it is nil, nothing is traced.
	Tracer trace.Tracer
	// Logger must not block, because it is called under locks. If it is nil, nothing is logged.
	Logger *slog.Logger
	// Now defaults to time.Now. Its results must have a monotonic clock reading.
	Now func() time.Time
	// Exit terminates the process when a role instance has not stopped within StopBound. It is called once for each
	// such instance, and must not wait for the Service.
	Exit func(code int, reason string)
	// Roles lists the roles that this process can run. If it is granted any other role, it gives that role up.
	Roles []fsm.Role
	// StopBound is how long a role instance may take to stop. It defaults to 10 seconds.
	StopBound time.Duration
}

// Service creates and revokes the guards of one process as the committed view changes. All of its methods are safe for
// concurrent use.
type Service struct {
	backend     Backend
	self        Identity
	tracer      trace.Tracer
	log         *slog.Logger
	now         func() time.Time
	exit        func(code int, reason string)
	stopTimeout time.Duration

	roles    []*roleState // one for each role, in role order
	notifier Hints
	wake     chan struct{} // wakes the loop after a deadline has been set

	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup // tracks the loop and every proposal
	idle   chan struct{}  // signals that a role may have become idle

	starting, closing sync.Once
	closed            error // the result of the first Close
}

var _ Trees = (*Service)(nil)

// NewService returns a Service that does nothing until Start is called.
func NewService(cfg ServiceConfig) *Service {
	s := &Service{
		backend: cfg.Backend, self: cfg.Backend.Self(),
		tracer: cfg.Tracer, log: cfg.Logger, now: cfg.Now, exit: cfg.Exit, stopTimeout: cfg.StopBound,
		wake: make(chan struct{}, 1), idle: make(chan struct{}, 1),
	}
	if s.tracer == nil {
		s.tracer = trace.Discard
	}
	if s.log == nil {
		s.log = slog.New(slog.DiscardHandler)
	}
	if s.now == nil {
		s.now = time.Now
	}
	if s.exit == nil {
		s.exit = func(int, string) {}
	}
	if s.stopTimeout == 0 {
		s.stopTimeout = defaultStopTimeout
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	for _, role := range fsm.BuiltinRoles() {
		s.roles = append(s.roles, newRoleState(s, role, cfg.Roles))
	}
	for _, role := range slices.Compact(slices.Sorted(slices.Values(cfg.Roles))) {
		if role.Custom() {
			s.roles = append(s.roles, newRoleState(s, role, cfg.Roles))
		}
	}
	return s
}

// Start begins watching the backend's views in the background.
func (s *Service) Start() {
	s.starting.Do(func() { s.work.Go(s.run) })
}

// Close immediately revokes every guard. It then waits until all role instances have stopped and all roles are
// released. If ctx is done first, it returns an error that lists the unfinished work. In both cases the Service's
// goroutines have exited when Close returns.
func (s *Service) Close(ctx context.Context) error {
	s.closing.Do(func() { s.closed = s.close(ctx) })
	return s.closed
}

func (s *Service) close(ctx context.Context) error {
	for _, rs := range s.roles {
		rs.feed(event{kind: evDecline, code: ErrClosing.Code, reason: ErrClosing.Message})
	}
	s.Start() // The loop must run, because it retries the proposals that give up this node's roles.
	var left error
	for left = s.busy(); left != nil && ctx.Err() == nil; left = s.busy() {
		select {
		case <-s.idle:
		case <-ctx.Done():
		}
	}
	for _, rs := range s.roles {
		rs.close()
	}
	s.cancel()
	s.work.Wait()
	if left != nil {
		return fmt.Errorf("close the coordination service: %w: %w", left, ctx.Err())
	}
	return nil
}

// busy returns an error for each role that is not idle, or nil if all are idle.
func (s *Service) busy() error {
	var left []error
	for _, rs := range s.roles {
		left = append(left, rs.busy())
	}
	return errors.Join(left...)
}

// run is the Service's main loop. It reads confirmations and views, and fires deadlines.
func (s *Service) run() {
	changed, stop := s.backend.Changes()
	defer stop()
	var seen seenView
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-changed:
		case <-s.wake:
		case <-timer.C:
		}
		timer.Reset(s.refresh(&seen))
	}
}

// seenView is the position of the newest view that the Service has processed.
type seenView struct {
	generation fsm.Generation
	index      uint64
}

// newer reports whether v is at least as new as every view seen so far. If so, it records the position of v.
func (p *seenView) newer(v View) bool {
	if v.Generation < p.generation || v.Generation == p.generation && v.Index < p.index {
		return false
	}
	p.generation, p.index = v.Generation, v.Index
	return true
}

// refresh passes the newest view to each role's lifecycle state machine, along with whether a quorum
// has confirmed the view recently enough. It returns the time until the next deadline.
func (s *Service) refresh(seen *seenView) time.Duration {
	// Read the confirmation time before the view. In the opposite order, a new confirmation could be attributed
	// to an older view. If the confirmation has expired, the guards are revoked before the view is processed.
	now, confirmed := s.now(), s.backend.Confirmed()
	age := now.Sub(confirmed)
	view := s.backend.View()
	bound := view.Condition.ConfirmationBound()
	if age > bound {
		s.feedAll(event{kind: evUnconfirmed})
	}
	if seen.newer(view) {
		for _, rs := range s.roles {
			rs.feed(event{kind: evView, grant: s.granted(view, rs.role)})
		}
	}
	if age <= bound {
		s.feedAll(event{kind: evConfirmed})
	}
	// The delay is aligned with the daemon's other timers, so that they fire together.
	next := reloadInterval - time.Duration(now.UnixNano())%reloadInterval
	for _, rs := range s.roles {
		next = min(next, rs.fire(now))
	}
	switch {
	case len(s.Status()) == 0: // This node owns no role, so it need not poll; a new grant will send a notification.
	case age > bound:
		next = min(next, unconfirmedPoll)
	default:
		next = min(next, bound-age+1)
	}
	return next
}

func (s *Service) confirmationBound() time.Duration {
	return s.backend.View().Condition.ConfirmationBound()
}

func (s *Service) feedAll(e event) {
	for _, rs := range s.roles {
		rs.feed(e)
	}
}

func (s *Service) granted(v View, role fsm.Role) grant {
	g := v.Role(role)
	return grant{epoch: g.Epoch, generation: v.Generation, ours: g.HeldBy(s.self.Node, s.self.Incarnation)}
}

func (s *Service) roleState(role fsm.Role) *roleState {
	for _, rs := range s.roles {
		if rs.role == role {
			return rs
		}
	}
	return nil
}

// signal sends a wake-up on a channel of capacity 1, unless one is already pending.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// AcquireRole returns the guard for a role that the committed view already assigns to this process. It never proposes
// an assignment and never blocks.
func (s *Service) AcquireRole(ctx context.Context, role fsm.Role) (RoleGuard, error) {
	if err := ctx.Err(); err != nil {
		return RoleGuard{}, fmt.Errorf("acquire %s: %w", role, err)
	}
	rs := s.roleState(role)
	if rs == nil {
		return RoleGuard{}, ErrNotOwner.Because("%s is not a role", role)
	}
	return rs.acquire()
}

// CurrentView returns the cached committed view. Use [View.Stale] to check whether it is current.
func (s *Service) CurrentView(ctx context.Context) (View, error) {
	if err := ctx.Err(); err != nil {
		return View{}, fmt.Errorf("current view: %w", err)
	}
	return s.backend.View(), nil
}

// Desired implements [Trees]. It returns the role instance that should run now.
func (s *Service) Desired(role fsm.Role) Tree {
	if rs := s.roleState(role); rs != nil {
		return Tree{Role: role, Epoch: rs.desired()}
	}
	return Tree{Role: role}
}

// Changes implements [Trees]. Its channel receives a value when the result of Desired has changed for some role.
func (s *Service) Changes() (hint <-chan struct{}, stop func()) { return s.notifier.Subscribe() }

// Report implements [Trees]. It records a lifecycle event of that epoch's role instance.
func (s *Service) Report(role fsm.Role, epoch fsm.Epoch, ev TreeEvent, code, reason string) {
	kinds := map[TreeEvent]eventKind{TreeFenced: evRaised, TreeActive: evActive, TreeFailed: evFailed, TreeEnded: evEnded}
	kind, known := kinds[ev]
	if rs := s.roleState(role); known && rs != nil {
		rs.feed(event{kind: kind, epoch: epoch, code: code, reason: reason})
	}
}

// Status returns the state of each role that is assigned to this process or is still stopping here. It is used in
// health reports.
func (s *Service) Status() []RoleStatus {
	var all []RoleStatus
	for _, rs := range s.roles {
		if st, ok := rs.status(); ok {
			all = append(all, st)
		}
	}
	return all
}
