// This file implements a fake role whose actions the test can observe. The role records its epoch in the fence,
// reconciles and then writes. One of its loops, called "deaf", deliberately ignores cancellation for a while.

package actorchaos

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
)

// deafness is the maximum time for which the test's misbehaving loop ignores the cancellation of its context.
const deafness = 700 * time.Millisecond

// These are the names of a worker's loops.
const (
	loopWrites  = "writes"
	loopDeaf    = "deaf"
	loopBrittle = "brittle"
	loops       = 3
)

// worker implements a role for the test, and records the role's instances and writes.
type worker struct {
	role   fsm.Role
	breaks chan struct{} // each value makes the loop named brittle panic

	mu      sync.Mutex
	rng     *rand.Rand
	guard   cluster.RoleGuard // the newest guard
	running map[fsm.Epoch]int
	overlap bool
	writes  []fsm.Epoch // the epochs of the writes that passed the guard, in order
	refused int
	early   bool // whether a context was cancelled before its guard became inactive
	deaf    bool // If deaf is true, the loop that ignores cancellation always delays its exit by the maximum time.
	above   bool // whether the next attempt to raise the fence fails, as if the database had a higher epoch
}

func newWorker(role fsm.Role, rng *rand.Rand) *worker {
	return &worker{role: role, rng: rng, breaks: make(chan struct{}), running: map[fsm.Epoch]int{}}
}

func (w *worker) spec() actors.RoleSpec {
	loop := func(name string, run func(context.Context, cluster.RoleGuard) error) actors.Loop {
		return actors.Loop{Name: name, Run: func(ctx context.Context, g cluster.RoleGuard) error {
			w.enter(g.Epoch())
			defer w.leave(g.Epoch())
			return run(ctx, g)
		}}
	}
	return actors.RoleSpec{
		Role: w.role,
		Raise: func(ctx context.Context, g cluster.RoleGuard) error {
			w.take(g)
			if err := g.CheckGranted(); err != nil {
				return err
			}
			if w.fenced() {
				g.Lost(cluster.ErrFenced)
				return cluster.ErrFenced
			}
			return pause(ctx, w.draw(20*time.Millisecond))
		},
		Reconcile: func(ctx context.Context, g cluster.RoleGuard) (string, error) {
			if err := pause(ctx, w.draw(20*time.Millisecond)); err != nil {
				return "", err
			}
			return "nothing to do", w.write(g, g.Check)
		},
		Loops: []actors.Loop{loop(loopWrites, w.writing), loop(loopDeaf, w.ignoring), loop(loopBrittle, w.breaking)},
	}
}

// writing repeats a fenced write until it fails or ctx is done.
func (w *worker) writing(ctx context.Context, g cluster.RoleGuard) error {
	for {
		if err := w.write(g, g.CheckActive); err != nil {
			return err
		}
		if err := pause(ctx, 20*time.Millisecond+w.draw(20*time.Millisecond)); err != nil {
			return err
		}
	}
}

// ignoring is a role loop that ignores cancellation. It keeps trying to write for a while after ctx is done.
func (w *worker) ignoring(ctx context.Context, g cluster.RoleGuard) error {
	<-ctx.Done()
	w.mu.Lock()
	always := w.deaf
	w.early = w.early || g.State() != cluster.GuardRevoked
	w.mu.Unlock()
	longest := deafness
	if !always {
		longest = w.draw(deafness)
	}
	for begun := time.Now(); time.Since(begun) < longest; {
		_ = w.write(g, g.CheckActive)
		<-time.After(50 * time.Millisecond)
	}
	return nil
}

var errBroken = errors.New("the loop breaks")

func (w *worker) breaking(ctx context.Context, _ cluster.RoleGuard) error {
	select {
	case <-w.breaks:
		panic(errBroken)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// breakLoop makes the test role's loop named "brittle" panic. It returns false if that loop is not running.
func (w *worker) breakLoop() bool {
	select {
	case w.breaks <- struct{}{}:
		return true
	default:
		return false
	}
}

func (w *worker) write(g cluster.RoleGuard, check func() error) error {
	err := check()
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil {
		w.refused++
		return err
	}
	w.writes = append(w.writes, g.Epoch())
	return nil
}

func (w *worker) take(g cluster.RoleGuard) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.guard = g
}

func (w *worker) held() cluster.RoleGuard {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.guard
}

func (w *worker) draw(most time.Duration) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Duration(w.rng.Int64N(int64(most)))
}

func (w *worker) enter(e fsm.Epoch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.running[e]++
	w.overlap = w.overlap || len(w.running) > 1
}

func (w *worker) leave(e fsm.Epoch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.running[e]--; w.running[e] == 0 {
		delete(w.running, e)
	}
}

// runsOnly reports whether all of the role's loops are running under epoch e, and none under any other epoch.
func (w *worker) runsOnly(e fsm.Epoch) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.running) == 1 && w.running[e] == loops
}

func (w *worker) beDeaf() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.deaf = true
}

// refuseRaise makes the worker's next attempt to write its epoch into the database's fence fail.
func (w *worker) refuseRaise() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.above = true
}

func (w *worker) fenced() (yes bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	yes, w.above = w.above, false
	return yes
}

func (w *worker) refusals() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.refused
}

// requireSound asserts that loops of two epochs never ran at the same time, and that no write of an old epoch followed one of a newer epoch.
func (w *worker) requireSound(t *testing.T) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	require.False(t, w.overlap, "%s: loops of two epochs ran at a time", w.role)
	require.False(t, w.early, "%s: a context ended before its guard was inactive", w.role)
	require.Empty(t, w.running, "%s: loops are left", w.role)
	require.NotEmpty(t, w.writes, "%s never wrote: the test shows nothing", w.role)
	require.IsNonDecreasing(t, w.writes, w.role)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
