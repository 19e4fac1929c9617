// This file implements what the host that has held the data (the old home) does in a restore or a move to another host. It copies the volumes, and confirms
// that the service has stopped.

package data

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// handover performs the old home host's steps when an environment's data moves to another host.
// Keeping the service stopped afterwards is the job of home.Host.Stop.
type handover struct {
	*repositories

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

func (h *handover) follow(ordered *wire.Handover) {
	if ordered == nil || ordered.Rollout != h.state.Rollout {
		h.job.Cancel()
		*h = handover{repositories: h.repositories}
	}
	if ordered == nil {
		return
	}
	h.ordered, h.state.Rollout = ordered, ordered.Rollout
	if ordered.Step == wire.Stopped && h.stopping.IsZero() {
		h.stopping = time.Now()
	}
}

// advance performs the requested step of handing the environment's data over to another host. The
// parameter refusal is the reason why the service may not run here (Permit.Refusal), or "".
func (h *handover) advance(f Facts, refusal string) {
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
func (h *handover) obstacle(o wire.Handover, base *wire.Instance, refusal string) error {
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

func (h *handover) finish(c copied) {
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
func (h *handover) copy(o wire.Handover, rev model.Revision, first restic.Snapshot) func(context.Context) copied {
	r := h.repositories
	return func(ctx context.Context) copied {
		unlock, err := r.lock(ctx)
		if err != nil {
			return copied{err: err}
		}
		defer unlock()
		c, contents := copied{step: o.Step}, restic.Contents{Paths: allPaths(r.Folder), Version: rev.Version, Partial: true, Reread: true}
		if o.Step == wire.Stopped {
			contents = finalCopy(r.Folder, contents, first)
			contents.Move = max(1, first.Bytes)
		} else {
			c.space = volumes.Space(r.Folder.Volumes()) + volumes.Space(r.Folder.Data())
		}
		c.err = r.withSettings(ctx, o.Rollout, func(ctx context.Context, settings wire.Repository) (err error) {
			if o.Step == wire.Stopped {
				check := sqlite.Job{Paths: contents.Paths}
				if _, err := r.checkForBackup(ctx, settings, rev, check, io.Discard); err != nil {
					return fmt.Errorf("%w%s; to move the data anyway, first run: forgeyard env backup %s --accept",
						err, lastSound(settings), settings.Of)
				}
			}
			if settings.Origin, err = r.continueHistory(ctx, settings, rev); err != nil {
				return err
			}
			return r.use(settings, rev, model.BackupTask, io.Discard, func(repository restic.Repository) (err error) {
				c.snapshot, err = repository.Backup(ctx, contents)
				return err
			})
		})
		return c
	}
}

func (h *handover) report() *wire.HandoverReport {
	if h.ordered == nil {
		return nil
	}
	return new(h.state)
}
