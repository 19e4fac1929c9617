// Package agent is the process that executes leases. It accepts offers, journals every start so that no lease starts
// twice, and runs an attempt for each. parts.go connects the packages that do the rest.
package agent

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/runner/internal/journal"
	"github.com/forgeyard/forgeyard/roles/runner/internal/layers"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
)

// Agent executes leases. Make one with NewAgent and Run it once.
type Agent struct {
	cfg       AgentConfig
	session   string
	hurry     chan struct{} // closed by Hurry
	hurryOnce sync.Once
}

// NewAgent checks the configuration and picks a session id, which stays the same across reconnects for as long as the agent runs.
func NewAgent(cfg AgentConfig) (*Agent, error) {
	cfg, err := complete(cfg)
	if err != nil {
		return nil, err
	}
	id, err := ulid.New(ulid.Now(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("agent: generate a session id: %w", err)
	}
	return &Agent{cfg: cfg, session: id.String(), hurry: make(chan struct{})}, nil
}

// Session is the id of this agent process.
func (a *Agent) Session() string { return a.session }

// Run serves until ctx is cancelled, and then shuts down. It refuses new leases, and lets running attempts finish
// for up to AgentConfig.Grace, unless Hurry is called. It then kills the remaining attempts, and spends at most
// Timing.Request giving up their leases. It returns an error only if the agent's directory is or becomes unusable.
func (a *Agent) Run(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	a.cfg.Phase("opening the agent's directory")
	j, err := journal.Open(a.cfg.Dir, a.cfg.JournalLimit)
	if err != nil {
		return err
	}
	// The connection to the daemon and the log uploads must outlive ctx. During shutdown, the agent still
	// reports finished jobs and the leases that it gives up.
	serving, quit := context.WithCancel(context.WithoutCancel(ctx))
	defer quit()
	p := newParts(serving, a.cfg, a.session, j, fail)
	a.cfg.Phase("waiting for the processes of an earlier agent to exit")
	if err := p.clearLeftovers(ctx); err != nil {
		return errors.Join(err, j.Close())
	}
	a.cfg.Phase("reading what an earlier process left behind")
	if err := p.leases.adopt(); err != nil {
		quit()
		p.logs.Wait()
		return errors.Join(err, j.Close())
	}
	var linked, housekeeping sync.WaitGroup
	linked.Go(func() { p.link.Run(serving, p.leases) })
	housekeeping.Go(func() { p.runner.Inputs.PrepareTrees(ctx) })
	housekeeping.Go(func() { p.runner.Images.TidySharedStores(ctx) })
	a.cfg.Phase("running")
	<-ctx.Done()

	a.cfg.Phase("waiting for jobs to finish within the grace period")
	idle := p.leases.close()
	p.link.BeatNow() // Send a heartbeat now, which tells the daemon to stop offering jobs.
	if a.cfg.Grace > 0 && j.Failed() == nil {
		select {
		case <-idle:
		case <-time.After(a.cfg.Grace):
		case <-a.hurry:
		}
	}
	a.cfg.Phase("ending jobs")
	p.leases.stop()
	<-idle
	p.runner.Workspaces.Hurry()
	a.cfg.Phase("reporting finished jobs")
	p.flush(a.cfg.Timing.Request)
	quit()
	a.cfg.Phase("uploading the remaining logs")
	linked.Wait() // Wait for the connection's reader first, because it may still start a log upload.
	p.logs.Wait()
	a.cfg.Phase("closing the agent's directory")
	housekeeping.Wait()
	p.runner.Workspaces.Wait()
	return errors.Join(j.Failed(), j.Close(), p.runner.Images.Close())
}

// Hurry cuts the shutdown grace period short. It may be called at any time and repeatedly.
func (a *Agent) Hurry() { a.hurryOnce.Do(func() { close(a.hurry) }) }

// RemoveTree deletes an agent's working directory. Unlike os.RemoveAll, it can delete the read-only
// folders in job caches, and files owned by rootless Podman's subordinate user IDs.
func RemoveTree(dir string) error {
	return workspace.Reclaimer(new(layers.Runtimes).Reclaim).Remove(dir)
}
