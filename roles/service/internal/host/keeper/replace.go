// Replacing the keeper's binary without a gap: when that may happen, and how the next binary goes on.

package keeper

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// ErrBusy says that a command runs, or that a process is just starting or ending.
var ErrBusy = errors.New("a command is running")

// Succession lets a keeper execute another binary in its own process, which keeps its children and its ports.
type Succession interface {
	// CheckSuccessor fails unless the binary on disk can take over.
	CheckSuccessor(ctx context.Context) error
	// Replace returns only if it has failed. healthy has the keys of the units that are.
	Replace(healthy []string) error
	// Inherited returns what the last binary gave to Replace; nil if there was none.
	Inherited() (healthy []string)
	// InheritedPort returns the private port of the process that the next Run with this key adopts.
	InheritedPort(key string) (port int, found bool)
	// Unclaimed reports whether an inherited process has not been adopted yet.
	Unclaimed() bool
	// Resume ends what was not adopted. Until then the last binary's proxy serves, by its last routes.
	Resume() error
}

// resumeLimit is how long a new binary waits for its units to adopt their processes.
const resumeLimit = 30 * time.Second

// key names a unit in the same way for every binary.
func (u *unit) key() string { return u.e.name + " " + u.ID + " " + u.worker }

func (k *keeper) isSuccessor() bool { return k.Succession != nil && k.Succession.Inherited() != nil }

// wasHealthy reports, once for each key, whether the last binary has left a unit healthy.
func (k *keeper) wasHealthy(key string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	was := slices.Contains(k.healthy, key)
	k.healthy = slices.DeleteFunc(k.healthy, func(other string) bool { return other == key })
	return was
}

// reservePort returns the port of the process that the unit adopts, or a free one.
func (u *unit) reservePort() (port int, release func(), err error) {
	if s := u.e.Succession; s != nil {
		if port, found := s.InheritedPort(u.key()); found {
			return port, func() {}, nil
		}
	}
	return u.e.Machine.ReservePort()
}

// ask runs a question in the loop. The answer is true if the loop has ended.
func (e *environment) ask(question func() bool) bool {
	answer := make(chan bool, 1)
	return !e.post(func() { answer <- question() }) || <-answer
}

// resume gives the ports to this binary's proxy, once the routes are what they were.
func (k *keeper) resume(ctx context.Context) {
	routed := func(e *environment) bool {
		return e.ask(func() bool {
			u := e.front
			return u == nil || u.backend != nil || !isHTTP(&u.Instance) || u.faults > 0 || !slices.Contains(k.Succession.Inherited(), u.key())
		})
	}
	for began := time.Now(); time.Since(began) < resumeLimit && backoff.Sleep(ctx, 5*time.Millisecond) == nil; {
		if !k.Succession.Unclaimed() && !slices.ContainsFunc(k.all(), func(e *environment) bool { return !routed(e) }) {
			break
		}
	}
	for _, e := range k.all() {
		e.ask(func() bool { return true }) // the loop has routed since the last answer
	}
	if err := k.Succession.Resume(); err != nil {
		k.Logger.Error("the hand-over from the last binary is incomplete", "err", err)
		return
	}
	k.Logger.Info("took over from the last binary")
}

// quiet reports whether the next binary would find all that it needs in the stored state.
func (e *environment) quiet() bool {
	c := e.convergence
	stuck := c == nil || c.failures > 0 && !c.staged // a failing convergence may be what the new binary mends
	return stuck && e.active() == nil && e.watch == nil && e.before == nil && !e.asking() &&
		e.jobs+e.retiring+len(e.commands) == 0 && len(e.units) <= 1 && (e.front == nil || e.Base != nil && e.front.ID == e.Base.ID) &&
		(e.Stamp == (wire.Stamp{}) || e.save() == nil)
}

// replaceOn executes the binary on disk after each request, as soon as nothing is in flight.
func (k *keeper) replaceOn(ctx context.Context, requests <-chan os.Signal) {
	if k.isSuccessor() {
		k.resume(ctx)
	}
	for {
		select {
		case <-ctx.Done():
			return
		case <-requests:
		}
		k.Logger.Info("the keeper replaces its binary once no rollout, watch or command runs")
		err := k.Succession.CheckSuccessor(ctx)
		for err == nil {
			if err = k.tryToReplace(ctx); errors.Is(err, ErrBusy) {
				err = backoff.Sleep(ctx, 250*time.Millisecond)
			}
		}
		if ctx.Err() == nil {
			k.Logger.Error("the keeper goes on with its present binary", "err", err)
		}
	}
}

func (k *keeper) tryToReplace(ctx context.Context) error {
	all := k.all()
	if slices.ContainsFunc(all, func(e *environment) bool { return !e.ask(e.quiet) }) {
		return ErrBusy
	}
	if err := k.Succession.CheckSuccessor(ctx); err != nil { // the file may have changed during the wait
		return err
	}
	thaw := make(chan struct{})
	defer close(thaw)
	var healthy []string
	for _, e := range all {
		frozen := make(chan bool, 1)
		if e.post(func() {
			healthy = append(healthy, e.healthyKeys()...)
			frozen <- e.quiet()
			<-thaw
		}) && !<-frozen {
			return ErrBusy
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, e := range k.environments {
		if !slices.Contains(all, e) {
			return ErrBusy
		}
	}
	return k.Succession.Replace(healthy)
}

func (e *environment) healthyKeys() (keys []string) {
	for _, units := range []map[string]*unit{e.units, e.crew.units} {
		for _, u := range units {
			if u.healthy {
				keys = append(keys, u.key())
			}
		}
	}
	return keys
}
