// The state of one role in this process, which holds at most one instance (an actor tree under one epoch).

package actors

import (
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// roleState outlives the actors, so a restarted or replaced supervisor still finds the instance whose
// loops are running. That is what guarantees a single instance of a role.
type roleState struct {
	spec RoleSpec

	mu          sync.Mutex
	instance    *roleInstance // until its actor has stopped and its loops have ended
	ending      bool          // the tree was told to end
	last        fsm.Epoch     // the highest epoch that had an instance or was passed over
	requested   fsm.Epoch     // the highest epoch the service told us of
	closed      bool          // the system stops
	crashes     failures
	neverActive int // trees in a row that ended before they were active
}

func newRoleState(spec RoleSpec) *roleState { return &roleState{spec: spec} }

// wanted asks the service which epoch should have an instance. The service expects TreeEnded for every
// epoch that it returns, so an epoch that passed without an instance is reported here. After close it
// returns 0 without asking.
func (s *roleState) wanted(trees cluster.Trees) fsm.Epoch {
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	if closed {
		return 0
	}
	want := trees.Desired(s.spec.Role).Epoch
	s.mu.Lock()
	passed := fsm.Epoch(0)
	if s.requested > s.last && s.requested != want {
		passed, s.last = s.requested, s.requested
	}
	s.requested = max(s.requested, want)
	late := fsm.Epoch(0) // closed while the service was asked
	if s.closed && s.requested > s.last {
		late, s.last = s.requested, s.requested
	}
	s.mu.Unlock()
	if passed != 0 {
		trees.Report(s.spec.Role, passed, cluster.TreeEnded, "", "")
	}
	if late != 0 {
		s.decline(trees, late)
		return 0
	}
	return want
}

// decline releases an epoch that gets no instance because the node is stopping.
func (s *roleState) decline(trees cluster.Trees, epoch fsm.Epoch) {
	trees.Report(s.spec.Role, epoch, cluster.TreeFailed, CodeNodeStopping, "the node is stopping")
	trees.Report(s.spec.Role, epoch, cluster.TreeEnded, "", "")
}

// step is what a role supervisor does next.
type step uint8

const (
	stepNothing step = iota
	stepSpawn
	stepPoison
)

// supervisorInput is what decides the next step.
type supervisorInput struct {
	have   fsm.Epoch // the current instance; 0: none
	last   fsm.Epoch // the highest epoch that ever had an instance or was passed over
	ending bool
	closed bool
}

// next is the whole policy of a role supervisor, a pure function:
//
//	instance  wanted   → step
//	ending    any      → nothing: the next tree waits for the end of this one
//	e         e        → nothing
//	e         other    → poison e
//	empty     > last   → spawn
//	empty     ≤ last   → nothing: one epoch, one tree
//	closed    any      → never spawn
func (o supervisorInput) next(want fsm.Epoch) step {
	switch {
	case o.have != 0 && !o.ending && o.have != want:
		return stepPoison
	case o.have == 0 && !o.closed && want > o.last:
		return stepSpawn
	}
	return stepNothing
}

// decide returns the next step and the tree it is about. A poison step marks the tree as ending.
func (s *roleState) decide(want fsm.Epoch) (step, *roleInstance) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := supervisorInput{last: s.last, ending: s.ending, closed: s.closed}
	if s.instance != nil {
		o.have = s.instance.epoch
	}
	next := o.next(want)
	if next == stepPoison {
		s.ending = true
	}
	return next, s.instance
}

// take creates the role's instance; nil if there is one already or the state is closed.
func (s *roleState) take(plant func() *roleInstance) *roleInstance {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.instance != nil || s.closed {
		return nil
	}
	s.instance, s.ending = plant(), false
	s.last = s.instance.epoch
	return s.instance
}

func (s *roleState) free(t *roleInstance) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.instance == t {
		s.instance, s.ending = nil, false
	}
	s.neverActive++
	if t.active.Load() {
		s.neverActive = 0
	}
}

// pause is how long a new instance waits before it starts. It backs off after two instances that never
// became active, so that a role that loses every epoch does not commit new ones in a tight loop.
func (s *roleState) pause(b Backoff) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.neverActive < 2 {
		return 0
	}
	return b.wait(s.neverActive - 2)
}

// close prevents further instances. It returns the instance that must still be stopped, and an epoch
// that the service has handed out but that will get no instance.
func (s *roleState) close() (*roleInstance, fsm.Epoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	passed := fsm.Epoch(0)
	if s.requested > s.last {
		passed, s.last = s.requested, s.requested
	}
	if s.ending {
		return nil, passed
	}
	s.ending = s.instance != nil
	return s.instance, passed
}

// current returns the role's instance, or nil.
func (s *roleState) current() *roleInstance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.instance
}

// crashed marks the tree of a failed actor as ending and returns it.
func (s *roleState) crashed(pid *actor.PID) *roleInstance {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.instance == nil || processID(s.instance.path()) != pid.GetId() {
		return nil
	}
	s.ending = true
	return s.instance
}

// failed notes a crash of the role and reports whether it is within the budget.
func (s *roleState) failed(now time.Time, b Budget) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.crashes.budget = b
	return s.crashes.add(now)
}

// vacant returns a channel that closes when the present tree has ended.
func (s *roleState) vacant() <-chan struct{} {
	if t := s.current(); t != nil {
		return t.over
	}
	none := make(chan struct{})
	close(none)
	return none
}

// instanceOf returns the living tree of a role.
func (s *System) instanceOf(role fsm.Role) *roleInstance {
	for _, rs := range s.roles {
		if rs.spec.Role == role {
			return rs.current()
		}
	}
	return nil
}

// retire gives a role up because the node stops, and ends its tree.
func (s *System) retire(rs *roleState) {
	t, passed := rs.close()
	if t != nil {
		t.giveUp(CodeNodeStopping, "the node is stopping")
		t.poison()
	}
	if passed != 0 {
		rs.decline(s.cfg.Trees, passed)
	}
}
