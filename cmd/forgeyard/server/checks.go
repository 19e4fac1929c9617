// This file runs readiness checks concurrently, each with a timeout. Results are cached, so that probes cannot overload
// what they check.

package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/module"
)

// These are the time limits of readiness checks.
const (
	CheckTimeout = time.Second // the timeout for one check
	CheckMaxAge  = time.Second // how long a result is cached
)

// These errors come from Checks itself rather than from a check.
var (
	ErrStopping = errors.New("this daemon is stopping")
	ErrNoAnswer = errors.New("no answer in time")
)

// Check is a named readiness check, which returns nil on success.
type Check = module.Check

// Result is the latest result of a check.
type Result struct {
	Name string
	Err  error
	At   time.Time
}

// Checks holds the readiness checks of a daemon. Safe for concurrent use.
type Checks struct {
	now  func() time.Time
	wait sync.WaitGroup // waits for the running checks

	mu       sync.Mutex
	checks   []Check
	cached   []Result
	asking   []chan struct{} // asking[i] is non-nil while checks[i] is running, and is closed when that check returns.
	uncached []string        // the names of the checks that run on every probe
	draining bool
}

// NewChecks returns a set of the given checks, in that order.
func NewChecks(now func() time.Time, checks ...Check) *Checks {
	return &Checks{now: now, checks: checks, cached: make([]Result, len(checks)), asking: make([]chan struct{}, len(checks))}
}

// Uncache makes the named check run on every probe. Concurrent probes still share one result.
func (c *Checks) Uncache(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.uncached = append(c.uncached, name)
}

// Drain makes all later readiness checks fail. The daemon calls it before it stops serving requests.
func (c *Checks) Drain() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.draining = true
}

// Run returns the checks' results, none older than CheckMaxAge plus CheckTimeout. It returns within CheckTimeout,
// even if a check ignores its context. Such a check counts as failed, and is not run again until it has returned.
func (c *Checks) Run(ctx context.Context) []Result {
	ctx, cancel := context.WithTimeout(ctx, CheckTimeout)
	defer cancel()
	for _, answered := range c.ask() {
		select {
		case <-answered:
		case <-ctx.Done():
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.draining {
		return []Result{{Name: "serving", Err: ErrStopping, At: c.now()}}
	}
	results := make([]Result, len(c.checks))
	for i, check := range c.checks {
		results[i] = c.cached[i]
		if c.asking[i] != nil {
			results[i] = Result{Name: check.Name, Err: ErrNoAnswer, At: c.now()}
		}
	}
	return results
}

// ask starts every check whose result is too old, and returns the channels to wait on. Concurrent callers share the
// running checks.
func (c *Checks) ask() []chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.draining {
		return nil
	}
	var waits []chan struct{}
	for i, check := range c.checks {
		fresh := !c.cached[i].At.IsZero() && c.now().Sub(c.cached[i].At) < CheckMaxAge && !slices.Contains(c.uncached, check.Name)
		if c.asking[i] == nil && !fresh {
			c.asking[i] = make(chan struct{})
			c.wait.Go(func() { c.answer(i, check) })
		}
		if c.asking[i] != nil {
			waits = append(waits, c.asking[i])
		}
	}
	return waits
}

// answer runs one check. It does not use the request's context, because a client that disconnects must not leave a
// failure in the cache.
func (c *Checks) answer(i int, check Check) {
	ctx, cancel := context.WithTimeout(context.Background(), CheckTimeout)
	defer cancel()
	err := guarded(ctx, check)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cached[i] = Result{Name: check.Name, Err: err, At: c.now()}
	close(c.asking[i])
	c.asking[i] = nil
}

func guarded(ctx context.Context, check Check) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("check panicked: %v", r)
		}
	}()
	return check.Ask(ctx)
}

// settle waits until the running checks return or ctx is done. The goroutine that it starts exits only when the last check returns, however late that is.
func (c *Checks) settle(ctx context.Context) error {
	ended := make(chan struct{})
	go func() {
		c.wait.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("a readiness check hangs: %w", ctx.Err())
	}
}
