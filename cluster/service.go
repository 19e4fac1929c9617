// Service: it alone mints and revokes guards, by executing the role lifecycle.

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

// Intervals of the Service.
const (
	// reloadInterval bounds how late the Service sees a view whose hint was lost.
	// A role given away under such a view is fenced all the same.
	reloadInterval = 500 * time.Millisecond
	// unconfirmedPoll is how often it looks for a new confirmation while it has
	// none and a role here waits for it.
	unconfirmedPoll = 20 * time.Millisecond
	// defaultStopTimeout is how long a revoked tree may take to end.
	defaultStopTimeout = 10 * time.Second
	// exitTreeHung is the exit code of a process that cannot end its own work (EX_SOFTWARE).
	exitTreeHung = 70
)

// ServiceConfig is everything the Service uses of the outside.
type ServiceConfig struct {
	Backend Backend
	Tracer  trace.Tracer     // nil: nothing is traced
	Logger  *slog.Logger     // nil: nothing is logged; it must not wait: it is called under locks
	Now     func() time.Time // nil: time.Now; must carry a monotonic reading
	// Exit ends the process after a tree did not end within StopBound. It is
	// called once for each such tree and must not wait for the Service.
	Exit      func(code int, reason string)
	Roles     []fsm.Role    // the roles this process runs; grants of others are released
	StopBound time.Duration // zero: 10 s
}

// Service is the coordination service of one process. All methods are safe for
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
	wake     chan struct{} // wakes the loop: a deadline was set

	ctx    context.Context
	cancel context.CancelFunc
	work   sync.WaitGroup // the loop and every proposal
	idle   chan struct{}  // a role may have become idle; capacity 1

	starting, closing sync.Once
	closed            error // of the first Close
}

var _ Trees = (*Service)(nil)

// NewService makes a Service. Nothing runs before Start.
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

// Start begins to follow the committed views.
func (s *Service) Start() {
	s.starting.Do(func() { s.work.Go(s.run) })
}

// Close revokes every guard before it waits, gives the roles up, and returns
// when all trees have ended and all roles are released. When ctx ends first it
// returns an error that names what is left; the goroutines have ended either way.
func (s *Service) Close(ctx context.Context) error {
	s.closing.Do(func() { s.closed = s.close(ctx) })
	return s.closed
}

func (s *Service) close(ctx context.Context) error {
	for _, rs := range s.roles {
		rs.feed(event{kind: evDecline, code: ErrClosing.Code, reason: ErrClosing.Message})
	}
	s.Start() // proposals are retried by the loop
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

// busy reports the roles that are not idle.
func (s *Service) busy() error {
	var left []error
	for _, rs := range s.roles {
		left = append(left, rs.busy())
	}
	return errors.Join(left...)
}

// run is the Service's own goroutine: it reads confirmations and views, and fires deadlines.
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

// seenView is the position of the newest view that was acted on.
type seenView struct {
	generation fsm.Generation
	index      uint64
}

// newer reports whether v is not older than what was seen, and notes it.
func (p *seenView) newer(v View) bool {
	if v.Generation < p.generation || v.Generation == p.generation && v.Index < p.index {
		return false
	}
	p.generation, p.index = v.Generation, v.Index
	return true
}

// refresh applies the current confirmation and view, and returns the time until the next deadline.
func (s *Service) refresh(seen *seenView) time.Duration {
	// The confirmation is read before the view: so the view is at least as new
	// as what was confirmed. An expired one revokes before anything else happens.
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
	next := reloadInterval - time.Duration(now.UnixNano())%reloadInterval // with the daemon's other timers
	for _, rs := range s.roles {
		next = min(next, rs.fire(now))
	}
	switch {
	case len(s.Status()) == 0: // no role here lives by confirmations; a grant comes with a hint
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

// signal leaves one value in a channel of capacity 1.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// AcquireRole returns the guard of an already committed assignment to this
// process. It never proposes and never waits.
func (s *Service) AcquireRole(ctx context.Context, role fsm.Role) (RoleGuard, error) {
	if err := ctx.Err(); err != nil {
		return RoleGuard{}, fmt.Errorf("acquire %s: %w", role, err)
	}
	rs := s.roleState(role)
	if rs == nil {
		return RoleGuard{}, ErrNotOwner.Because("%s is no role", role)
	}
	return rs.acquire()
}

// CurrentView returns the cached committed view with its freshness marker.
func (s *Service) CurrentView(ctx context.Context) (View, error) {
	if err := ctx.Err(); err != nil {
		return View{}, fmt.Errorf("current view: %w", err)
	}
	return s.backend.View(), nil
}

// Desired returns the tree that should exist now; see Trees.
func (s *Service) Desired(role fsm.Role) Tree {
	if rs := s.roleState(role); rs != nil {
		return Tree{Role: role, Epoch: rs.desired()}
	}
	return Tree{Role: role}
}

// Changes hints that some Desired changed; coalescing, may be lost.
func (s *Service) Changes() (hint <-chan struct{}, stop func()) { return s.notifier.Subscribe() }

// Report tells what happened to the tree of an epoch. Reports of other epochs are ignored.
func (s *Service) Report(role fsm.Role, epoch fsm.Epoch, ev TreeEvent, code, reason string) {
	kinds := map[TreeEvent]eventKind{TreeFenced: evRaised, TreeActive: evActive, TreeFailed: evFailed, TreeEnded: evEnded}
	kind, known := kinds[ev]
	if rs := s.roleState(role); known && rs != nil {
		rs.feed(event{kind: kind, epoch: epoch, code: code, reason: reason})
	}
}

// Status lists the roles that concern this process, for its health report.
func (s *Service) Status() []RoleStatus {
	var all []RoleStatus
	for _, rs := range s.roles {
		if st, ok := rs.status(); ok {
			all = append(all, st)
		}
	}
	return all
}
