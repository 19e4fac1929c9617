// This file tracks one role in this process, and ensures that at most one instance of it runs.

package actors

import (
	"sync"
	"time"

	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// roleState tracks the running instance of one role. It is kept outside the actors, so a restarted or replaced
// supervisor still finds the instance whose loops are running. That is what guarantees a single instance of a role.
type roleState struct {
	spec RoleSpec

	mu          sync.Mutex
	instance    *roleInstance // instance is the current role instance. It stays set until the instance's actor has stopped and its loops have returned.
	ending      bool          // whether the instance has been told to stop
	last        fsm.Epoch     // the highest epoch whose role instance was started or skipped
	requested   fsm.Epoch     // the highest epoch that cluster.Service.Desired has returned
	closed      bool          // whether the actor system is stopping
	crashes     failures
	neverActive int // the number of consecutive instances that stopped before they became active
}

func newRoleState(spec RoleSpec) *roleState { return &roleState{spec: spec} }

// wanted returns the epoch under which cluster.Service wants the role to run, or 0 once s is closed. The Service expects a TreeEnded report
// for every epoch that it hands out. So if an epoch was superseded before its role instance started, wanted sends that report itself.
func (s *roleState) wanted(trees cluster.Trees) fsm.Epoch {
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	if closed {
		return 0
	}
	want := trees.Desired(s.spec.Role).Epoch
	s.mu.Lock()
	skipped := fsm.Epoch(0)
	if s.requested > s.last && s.requested != want {
		skipped, s.last = s.requested, s.requested
	}
	s.requested = max(s.requested, want)
	// late is the epoch of a role instance that will never start, because the actor system began to stop
	// during the call to Desired. Otherwise it is 0.
	late := fsm.Epoch(0)
	if s.closed && s.requested > s.last {
		late, s.last = s.requested, s.requested
	}
	s.mu.Unlock()
	if skipped != 0 {
		trees.Report(s.spec.Role, skipped, cluster.TreeEnded, "", "")
	}
	if late != 0 {
		s.decline(trees, late)
		return 0
	}
	return want
}

// decline gives up a role that was granted under this epoch, without starting an instance. It is used when the node is stopping.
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

// supervisorInput is the state from which a role supervisor decides its next step.
type supervisorInput struct {
	have   fsm.Epoch // the epoch of the current instance, or 0 if there is none
	last   fsm.Epoch // the highest epoch for which a role instance was started or skipped
	ending bool
	closed bool
}

// next returns the supervisor's next step, given the wanted epoch. It is a pure function. To poison an instance is to
// ask it to stop.
//
//	instance   wanted epoch     step
//	stopping   any              nothing, because the next instance must wait for this one
//	epoch e    e                nothing
//	epoch e    any other        poison e
//	none       above last       spawn, unless the state is closed
//	none       last or below    nothing, because an epoch gets only one instance
func (o supervisorInput) next(want fsm.Epoch) step {
	switch {
	case o.have != 0 && !o.ending && o.have != want:
		return stepPoison
	case o.have == 0 && !o.closed && want > o.last:
		return stepSpawn
	}
	return stepNothing
}

// decide returns the next step and the current instance. If the step is to stop the instance (stepPoison), it also
// marks the instance as stopping.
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

// take calls create, and registers the result as the role's instance. It returns nil instead if the role already has an instance, or s is closed.
func (s *roleState) take(create func() *roleInstance) *roleInstance {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.instance != nil || s.closed {
		return nil
	}
	s.instance, s.ending = create(), false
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

// pause returns the backoff before the next role instance may start. It is zero until two instances in a row have stopped
// without becoming active, and then grows. Without it, a failing role would commit new epochs through Raft in a tight loop.
func (s *roleState) pause(b Backoff) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.neverActive < 2 {
		return 0
	}
	return b.wait(s.neverActive - 2)
}

// close prevents new role instances from starting. The first result is the running instance that the caller must stop,
// or nil. The second is the epoch of an instance that cluster.Service requested but that will now never start, or 0.
func (s *roleState) close() (*roleInstance, fsm.Epoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	skipped := fsm.Epoch(0)
	if s.requested > s.last {
		skipped, s.last = s.requested, s.requested
	}
	if s.ending {
		return nil, skipped
	}
	s.ending = s.instance != nil
	return s.instance, skipped
}

// current returns the role's instance, or nil.
func (s *roleState) current() *roleInstance {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.instance
}

// crashed marks the instance of a failed actor as stopping, and returns it.
func (s *roleState) crashed(pid *actor.PID) *roleInstance {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.instance == nil || processID(s.instance.path()) != pid.GetId() {
		return nil
	}
	s.ending = true
	return s.instance
}

// failed records a crash of the role's actor, and reports whether the budget allows a restart.
func (s *roleState) failed(now time.Time, b Budget) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.crashes.budget = b
	return s.crashes.add(now)
}

// vacant returns a channel that is closed once the current instance has stopped, or immediately if there is none.
func (s *roleState) vacant() <-chan struct{} {
	if t := s.current(); t != nil {
		return t.over
	}
	none := make(chan struct{})
	close(none)
	return none
}

// instanceOf returns the running instance of a role, or nil.
func (s *System) instanceOf(role fsm.Role) *roleInstance {
	for _, rs := range s.roles {
		if rs.spec.Role == role {
			return rs.current()
		}
	}
	return nil
}

// retire gives up a role and stops its role instance, because the node is stopping.
func (s *System) retire(rs *roleState) {
	t, skipped := rs.close()
	if t != nil {
		t.giveUp(CodeNodeStopping, "the node is stopping")
		t.poison()
	}
	if skipped != 0 {
		rs.decline(s.cfg.Trees, skipped)
	}
}
