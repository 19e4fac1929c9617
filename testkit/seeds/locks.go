// This file simulates an administrator who keeps acquiring and releasing an exclusive operation. That keeps the Raft
// log busy and yields epochs whose order can be checked.

package seeds

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/trace"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/bubble"
)

// lockScope is the scope of the test's exclusive operations; any member may acquire it. lockPause is the pause between two steps.
const (
	lockScope = fsm.TrustRootRotation
	lockPause = 250 * time.Millisecond
)

// taken records an exclusive operation that is known to have started.
type taken struct {
	call, answer int64 // the times of the request and the response, on the traces' clock
	epoch        fsm.Epoch
}

// locks simulates an administrator who runs exclusive operations.
type locks struct {
	stop context.CancelFunc
	work sync.WaitGroup

	mu      sync.Mutex
	history []taken
	unknown int // proposals with an unknown outcome
}

// startLocks starts a background workload that runs exclusive operations on each daemon in turn. The
// workload continues until its halt method is called.
func startLocks(ctx context.Context, node func(i int) *bubble.Node) *locks {
	l := &locks{}
	ctx, l.stop = context.WithCancel(ctx)
	l.work.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			l.act(ctx, node(i).Coordination())
			pass(ctx, lockPause)
		}
	})
	return l
}

// act releases the test's cluster-wide lock if this daemon holds it. Otherwise it tries to acquire the lock,
// which succeeds if the lock is free or abandoned. Errors are ignored, because faults are being injected.
func (l *locks) act(ctx context.Context, engine cluster.Backend) {
	self, v := engine.Self(), engine.View()
	start := fsm.StartExclusiveOperation{Scope: lockScope, Owner: self.Node, Incarnation: self.Incarnation}
	for _, x := range v.Exclusive {
		if x.Scope != lockScope {
			continue
		}
		if x.Owner == self.Node && x.Incarnation == self.Incarnation {
			_, _ = l.propose(ctx, engine, fsm.CompleteExclusiveOperation{Scope: lockScope, Owner: x.Owner, Incarnation: x.Incarnation, Epoch: x.Epoch})
			return
		}
		start.Abandoned = x.Epoch // Try to take the operation over. That is refused while its owner is still running.
	}
	call := trace.Mono(time.Now())
	commit, err := l.propose(ctx, engine, start)
	if err != nil || commit.Replay {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.history = append(l.history, taken{call, trace.Mono(time.Now()), commit.Epoch})
}

func (l *locks) propose(ctx context.Context, engine cluster.Backend, c fsm.Command) (cluster.Commit, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	commit, err := engine.Propose(ctx, fsm.Proposal{Request: cluster.NewRequestID(), Command: c})
	if cluster.OutcomeUnknown(err) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.unknown++
	}
	return commit, err
}

// taken returns the exclusive operations that the test has started so far.
func (l *locks) taken() []taken {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.history)
}

// halt stops the workload of exclusive operations, and waits for it to exit.
func (l *locks) halt() {
	l.stop()
	l.work.Wait()
}

// verdict checks that epochs rise in real-time order: an operation that began after another was answered must have a higher epoch.
func (l *locks) verdict() (count int, err error) {
	history := l.taken()
	for _, a := range history {
		for _, b := range history {
			if a.answer < b.call && a.epoch >= b.epoch {
				return len(history), fmt.Errorf("%s was taken under epoch %d, and later under epoch %d", lockScope, a.epoch, b.epoch)
			}
		}
	}
	return len(history), nil
}
