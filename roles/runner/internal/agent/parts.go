// This file creates and connects the parts of an agent.

package agent

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner/internal/attempt"
	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/images"
	"github.com/forgeyard/forgeyard/roles/runner/internal/inputs"
	"github.com/forgeyard/forgeyard/roles/runner/internal/jobcache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/link"
	"github.com/forgeyard/forgeyard/roles/runner/internal/shipping"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
)

type parts struct {
	link   *link.Link
	logs   *shipping.Shipper
	store  *cache.Store
	runner *attempt.Runner
	leases *leaseTable
}

// newParts creates the agent's components without starting them. Once started, they upload job logs
// until the context "serving" is done. They call fail if the agent's journal cannot be written.
func newParts(serving context.Context, cfg AgentConfig, session string, j *journal.Journal, fail func(error)) *parts {
	runtimes := &layers.Runtimes{}
	reclaim := workspace.Reclaimer(runtimes.Reclaim)
	if cfg.Containers != nil && !cfg.Containers.UsesRootDocker() {
		reclaim = cfg.Containers.Reclaim // Use the executor's Reclaim, because it has the runtime options that the operator configured.
	}
	toDaemon := link.New(link.Config{
		Endpoints: cfg.Endpoints, Resolve: cfg.Resolve, Dialer: cfg.Dialer, Timing: cfg.Timing, Logger: cfg.Logger,
		Hello: wire.Hello{Session: session, Slots: cfg.Slots, Labels: cfg.Labels, Build: cfg.Build},
	})
	streams := transfer.NewStreams(toDaemon.Await)
	logs := shipping.New(serving, shipping.Config{
		Dir: cfg.Dir, Space: spool.NewSpace(cfg.Dir, cfg.LogSpace, cfg.DiskFree), Streams: streams, Journal: j, Logger: cfg.Logger,
	})
	// Jobs are killed when the free disk space falls below DiskFree. Evict caches until twice that much is
	// free, so that caches alone never cause this.
	caches := cache.NewStore(filepath.Join(cfg.Dir, "cache"), cfg.CacheSpace, 2*cfg.DiskFree)
	runner := &attempt.Runner{
		Executor: cfg.Executor, Containers: cfg.Containers, DefaultImage: cfg.DefaultImage, SecretsDir: cfg.SecretsDir,
		TransferTimeout: cfg.Timing.Transfer, Streams: streams, Logger: cfg.Logger,
	}
	leases := &leaseTable{
		slots: cfg.Slots, timing: cfg.Timing, log: cfg.Logger, journal: j, fail: fail, logs: logs,
		run: runner.Run, reportNow: toDaemon.ReportNow, held: map[string]*lease{},
	}
	runner.Workspaces = workspace.NewManager(cfg.Dir, cfg.Slots, reclaim.Remove, cfg.Logger)
	runner.Inputs = inputs.New(inputs.Config{Dir: cfg.Dir, Store: caches, Disk: cfg.Disk, Slots: cfg.Slots, Remove: reclaim.Remove, Logger: cfg.Logger})
	runner.Images = images.New(images.Config{Dir: cfg.Dir, Space: cfg.CacheSpace, Runtimes: runtimes, Running: leases.isRunning, Logger: cfg.Logger})
	runner.Caches = jobcache.New(jobcache.Config{
		Dir: cfg.Dir, Store: caches, Space: cfg.CacheSpace, Runtimes: runtimes, Retention: runner.Images.Retention, Remove: reclaim.Remove, Logger: cfg.Logger,
	})
	return &parts{link: toDaemon, logs: logs, store: caches, runner: runner, leases: leases}
}

// clearLeftovers kills the jobs that the previous agent process left running, and removes their directories.
// It must run before their leases are released, or a job's next attempt could overlap the previous one.
func (p *parts) clearLeftovers(ctx context.Context) error {
	workspaces := p.runner.Workspaces
	if err := workspaces.EndLeftovers(ctx); err != nil {
		return err
	}
	if p.runner.Containers != nil {
		if err := p.runner.Containers.RemoveAll(ctx, workspaces.Dir()); err != nil {
			return fmt.Errorf("remove the containers of an earlier agent: %w", err)
		}
	}
	if err := p.store.Load(workspaces.Dir()); err != nil {
		return fmt.Errorf("load the caches of an earlier agent: %w", err)
	}
	if err := errors.Join(workspaces.RemoveLeftovers(), p.runner.Inputs.RemoveLeftovers()); err != nil {
		return fmt.Errorf("clean up the working directories of an earlier agent: %w", err)
	}
	return nil
}

// flush waits, up to a timeout, until a daemon has acknowledged every finished attempt and stored its log.
func (p *parts) flush(timeout time.Duration) {
	deadline := time.NewTimer(timeout)
	defer deadline.Stop()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	// Check the lease reports before the logs. When a daemon acknowledges a report, the upload of that
	// lease's log may start, and checking in the other order could miss it.
	for (p.leases.hasReports() || p.logs.Pending() > 0) && p.link.Up() {
		select {
		case <-tick.C:
		case <-deadline.C:
			return
		}
	}
}
