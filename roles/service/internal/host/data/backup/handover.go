// This file implements what the host that has held the data (the old home) does in a restore or a move to another host. It copies the volumes, and confirms
// that the service has stopped.

package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Handover performs the old home host's steps when an environment's data moves to another host.
// Keeping the service stopped afterwards is the job of home.Host.Stop.
type Handover struct {
	workspace.Workspace
	repositories *repository.Opener
	databases    *Databases

	ordered  *wire.Handover
	state    wire.HandoverReport
	job      *eventloop.Job[copied]
	first    restic.Snapshot // the restic snapshot from the move's first pass; zero after a reboot
	stopping time.Time       // when the order to stop came
}

// copied is the result of one pass of copying the volumes for a move to another host.
type copied struct {
	step     wire.HandoverStep
	snapshot restic.Snapshot
	space    int64
	err      error
}

// NewHandover returns a Handover without an order.
func NewHandover(w workspace.Workspace, repositories *repository.Opener, databases *Databases) *Handover {
	return &Handover{Workspace: w, repositories: repositories, databases: databases}
}

// Follow takes the step that an order names, which may be nil.
func (h *Handover) Follow(ordered *wire.Handover) {
	if ordered == nil || ordered.Rollout != h.state.Rollout {
		h.job.Cancel()
		*h = *NewHandover(h.Workspace, h.repositories, h.databases)
	}
	if ordered == nil {
		return
	}
	h.ordered, h.state.Rollout = ordered, ordered.Rollout
	if ordered.Step == wire.Stopped && h.stopping.IsZero() {
		h.stopping = time.Now()
	}
}

// Advance performs the requested step of handing the environment's data over to another host. The
// parameter refusal is the reason why the service may not run here (Permit.Refusal), or "".
func (h *Handover) Advance(f guard.Facts, refusal string) {
	o := h.ordered
	switch {
	case o == nil || h.state.Failure != "" || h.state.Step == o.Step:
	case h.job != nil && h.job.Done:
		h.finish(h.job.Result)
	case h.job != nil, o.Step == wire.Stopped && !f.Idle:
	default:
		if err := h.obstacle(*o, f.Base, refusal); err != nil || o.Step == wire.Stopped && !o.Backup {
			h.finish(copied{step: o.Step, err: err})
			return
		}
		h.job = eventloop.Start(h.Loop, h.copy(*o, f.Base.Revision, h.first))
	}
}

// obstacle returns an error if this host cannot perform o.Step of handing its data over to another
// host. For the step Stopped, it has a side effect: it first saves to disk that the service is stopped.
func (h *Handover) obstacle(o wire.Handover, base *wire.Instance, refusal string) error {
	if o.Step == wire.Stopped {
		if err := h.Save(); err != nil {
			return fmt.Errorf("%w; if the disk of the old home is failing, switch that host off, and restore again", err)
		}
		if !o.Backup {
			return nil
		}
		if killed := h.Runner.KilledSince(h.stopping); killed != "" {
			return errors.New("the environment's files may lack the last writes: " + killed)
		}
	}
	if base == nil || refusal != "" {
		return errors.New(strings.TrimSuffix("the host does not run the service, so it has nothing to hand over: "+refusal, ": "))
	}
	return nil
}

func (h *Handover) finish(c copied) {
	h.job = nil
	if c.err != nil {
		h.state.Failure = c.err.Error()
	} else {
		h.state.Step, h.state.Snapshot, h.state.Bytes, h.first = c.step, c.snapshot.ShortID(), c.space, c.snapshot
	}
	h.Loop.Again()
}

// copy returns a function that runs one pass of copying the volumes for a move. The first pass rereads
// every file, because a write through mmap may not have updated the file's timestamps.
func (h *Handover) copy(o wire.Handover, rev model.Revision, first restic.Snapshot) func(context.Context) copied {
	r, databases := h.repositories, h.databases // Follow may overwrite h meanwhile.
	return func(ctx context.Context) copied {
		unlock, err := r.Lock(ctx)
		if err != nil {
			return copied{err: err}
		}
		defer unlock()
		c := copied{step: o.Step}
		contents := restic.Contents{
			Paths: workspace.AllPaths(r.Folder), Version: rev.Version, Partial: true, Reread: true,
		}
		if o.Step == wire.Stopped {
			contents = finalCopy(r.Folder, contents, first)
			contents.Move = max(1, first.Bytes)
		} else {
			c.space = volumes.Space(r.Folder.Volumes()) + volumes.Space(r.Folder.Data())
		}
		c.err = r.WithSettings(ctx, o.Rollout, func(ctx context.Context, settings wire.Repository) (err error) {
			if o.Step == wire.Stopped {
				check := sqlite.Job{Paths: contents.Paths}
				if _, err := databases.checkForBackup(ctx, settings, rev, check, io.Discard); err != nil {
					return fmt.Errorf("%w%s; to move the data anyway, first run: forgeyard env backup %s --accept",
						err, lastSound(settings), settings.Of)
				}
			}
			if settings.Origin, err = r.ContinueLineage(ctx, settings, rev); err != nil {
				return err
			}
			return r.Use(settings, rev, model.BackupTask, io.Discard, func(repo restic.Repository) (err error) {
				c.snapshot, err = repo.Backup(ctx, contents)
				return err
			})
		})
		return c
	}
}

// Report returns the progress, or nil without an order.
func (h *Handover) Report() *wire.HandoverReport {
	if h.ordered == nil {
		return nil
	}
	return new(h.state)
}
