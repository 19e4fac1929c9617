// This file keeps a node on the live revision of the policy modules (convergence). It reads that revision from PostgreSQL and loads it, at boot and
// continuously afterwards.

package participant

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/record"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	bootTry        = 5 * time.Second
	recheckEvery   = 5 * time.Second        // the polling interval when idle
	pollEvery      = 250 * time.Millisecond // the polling interval during a deployment
	refreshTimeout = 300 * time.Millisecond // the timeout of a read that a probe or a request waits for
	rereads        = 3
)

// Boot tries for up to five seconds to load the live policy modules. It is called at startup, before
// the actors run. If it fails, Converge keeps trying.
func (n *Node) Boot(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, bootTry)
	defer cancel()
	inline := func(ctx context.Context, f func(context.Context) error) error { return f(ctx) }
	read, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	if _, err := n.observe(read); err != nil {
		return // Do not log this, because the store already logs that PostgreSQL is unavailable.
	}
	if err := n.catchUp(ctx, inline); err != nil {
		n.cfg.Logger.Warn("this node does not run the live revision yet and stays unready", "error", err)
	}
}

// Converge runs the actor that keeps this node on the live revision. Failures are retried with exponential backoff.
func (n *Node) Converge(ctx context.Context) error {
	failures := 0
	var tidied cacheState
	for {
		wait := recheckEvery
		readIn := n.cfg.Views.View().Generation
		a, err := n.observe(ctx)
		if err != nil {
			readIn = 0
		}
		retryIn := backoff.Delay(failures, n.cfg.RetryMin, n.cfg.RetryMax)
		inFlight := a.Deploying != "" || len(n.transactions()) > 0
		if inFlight {
			err = errors.Join(err, n.closeOverdue(ctx, a, readIn))
		}
		if err == nil {
			if err = n.catchUp(ctx, n.onActor); err != nil && ctx.Err() == nil {
				n.cfg.Logger.Warn("this node cannot load the live revision and stays unready", "error", err, "retry_in", retryIn)
			}
		}
		if now := (cacheState{a.Live.ID, n.downloads.Load()}); err == nil && !inFlight && now != tidied && n.pruneCache(ctx, a.Live) {
			tidied = now
		}
		actors.ReportEvery(ctx, retryIn, err)
		if err != nil {
			wait, failures = retryIn, failures+1
		} else {
			failures = 0
		}
		if inFlight {
			wait = pollEvery
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(wait):
		case <-n.wake.C():
		}
	}
}

// Refresh rereads the deployment state from PostgreSQL, with a short timeout. If that fails, the node keeps its
// previous state.
func (n *Node) Refresh(ctx context.Context) {
	if writable, _ := n.cfg.DB.Store.Writable(); !writable {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	_, _ = n.observe(ctx) // Ignore the error, because the Converge loop retries.
}

// observe reads the deployment state from PostgreSQL, and applies it to this node. If the node's state
// changes during the read, the result may be stale, so observe reads again.
func (n *Node) observe(ctx context.Context) (a record.Authority, err error) {
	for range rereads {
		n.mu.Lock()
		version, open := n.version, slices.Collect(maps.Keys(n.open))
		n.mu.Unlock()
		if a, err = n.cfg.DB.Authority(ctx, open); err != nil {
			return record.Authority{}, err
		}
		if n.adopt(a, version) {
			break
		}
	}
	return a, nil
}

func (n *Node) adopt(a record.Authority, version uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.version != version {
		return false
	}
	if n.live.ID != a.Live.ID {
		n.failure = nil
	}
	if n.checked.IsZero() || n.live.ID != a.Live.ID || n.deploying != a.Deploying {
		n.notifyWaiters()
		n.Wake()
	}
	n.live, n.deploying, n.checked = a.Live, a.Deploying, n.cfg.Now()
	return true
}

// closeOverdue cleans up deployments that no coordinator has finished. It marks an expired deployment
// as failed, and completes this node's part in deployments that are already over.
func (n *Node) closeOverdue(ctx context.Context, a record.Authority, readIn fsm.Generation) error {
	if a.Expired {
		ended, err := n.cfg.DB.Expire(ctx, a.Deploying)
		if err != nil {
			return err
		}
		if ended {
			n.cfg.Logger.Warn("no coordinator committed or rolled back the deployment in time, so it has failed", "deployment", a.Deploying)
			n.cfg.Changed()
		}
	}
	return n.onActor(ctx, func(ctx context.Context) error {
		n.resolve(ctx, a.States, readIn)
		return nil
	})
}

type executor func(context.Context, func(context.Context) error) error

// catchUp loads the live revision, unless the node already runs it or is taking part in a deployment.
func (n *Node) catchUp(ctx context.Context, run executor) error {
	n.mu.Lock()
	live, idle := n.live, len(n.open) > 0 || n.matchesLive()
	n.mu.Unlock()
	if idle {
		return nil
	}
	err := n.install(ctx, live, run)
	if errors.Is(err, errUndecided) {
		return nil
	}
	if ctx.Err() == nil { // Record a failure only if ctx is not done. A load that is still running when Boot times out has not failed.
		n.update(func() { n.failure = err })
	}
	return err
}

// matchesLive reports whether the node runs the live revision. The caller must hold mu.
func (n *Node) matchesLive() bool {
	return !n.unverified && n.current.Identity == n.live.Identity && len(n.current.Manifest.Modules) == len(n.live.Modules)
}

func (n *Node) install(ctx context.Context, live model.Target, run executor) error {
	switch {
	case !n.cfg.Converge:
		return errors.New("deploy.boot_convergence is off")
	case live.Revision == "" && len(live.Modules) > 0:
		return fmt.Errorf("the live deployment %s lists modules but has no bundle", live.ID)
	}
	g, err := n.stage(ctx, live.Identity)
	if err != nil {
		return err
	}
	defer g.Release()
	return run(ctx, func(ctx context.Context) error {
		n.mu.Lock()
		prior, trusted := n.current.retain(), !n.unverified
		defer prior.Release()
		if len(n.open) > 0 || n.live.ID != live.ID {
			n.mu.Unlock()
			return errUndecided
		}
		n.unverified = true // Hold back requests until the newly loaded modules are verified.
		n.unstage(g)
		n.mu.Unlock()
		if err := n.switchTo(ctx, g); err != nil {
			if trusted {
				err = errors.Join(err, n.restore(ctx, prior))
			}
			return err
		}
		n.update(func() {
			n.unverified = false
			if trusted {
				replace(&n.predecessor, prior)
			}
		})
		n.cfg.Logger.Info("loaded the live revision of the policy modules", "revision", live.Revision.Short(), "modules", len(live.Modules))
		if err := n.writeFence(); err != nil {
			n.cfg.Logger.Warn("the file that records this node's deployment state could not be updated", "error", err)
		}
		return nil
	})
}

// cacheState is used to detect when the bundle cache may need pruning. It changes with each download,
// since the bundle may be refused, and with each new live revision.
type cacheState struct {
	live      string
	downloads int64
}

// pruneCache keeps the live bundle and its predecessor in the cache, and removes the others. It reports whether it is done.
func (n *Node) pruneCache(ctx context.Context, live model.Target) bool {
	before, err := n.cfg.DB.Predecessor(ctx, live)
	if err != nil {
		return false
	}
	if before == nil {
		before = &model.Target{}
	}
	if before.Revision != "" {
		_, err = n.fetch(ctx, before.Identity)
	}
	pruned, pruneErr := n.prune(live.Revision, before.Revision)
	if err := errors.Join(err, pruneErr); err != nil && ctx.Err() == nil {
		n.cfg.Logger.Warn("the bundle cache could not be pruned; the live revision is not affected", "error", err)
	}
	return pruned
}
