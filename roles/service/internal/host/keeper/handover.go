// The old home's part in a restore or a move to another host: copying its volumes, and stopping the service.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// writebackTime is longer than Linux keeps a changed page before it writes the page. Only the first write to such a page
// changes a file's times.
const writebackTime = 2 * time.Minute

// stoppedFor is the restore or the move for which the host has stopped the service. It is stored, and has no timeout: the
// coordinator may start the new home at any moment, so only an order can say that it is safe to serve again.
type stoppedFor struct {
	Rollout    string `json:"rollout"`
	Generation uint64 `json:"generation"`
	Home       uint64 `json:"home"` // the number of the home at that time
}

// follow returns the state after an order. A database that was restored meanwhile does not know whether the new home has
// started, so the stop then lasts until a host's record or a person has chosen a home.
func (s stoppedFor) follow(o *wire.Order) stoppedFor {
	var home uint64
	if o.Home != nil {
		home = o.Home.Number
	}
	switch {
	case s.Rollout != "" && o.Stamp.Generation != s.Generation && home <= s.Home:
		return s
	case o.Handover != nil && o.Handover.Step == wire.Stopped:
		return stoppedFor{Rollout: o.Handover.Rollout, Generation: o.Stamp.Generation, Home: home}
	}
	return stoppedFor{}
}

// handover decides whether the service must be stopped for a restore or a move. It stops no process itself.
type handover struct {
	folder       folder.Folder
	loop         *eventloop.Loop
	repositories *repositories
	save         func() error // syncs the environment's state

	stoppedFor stoppedFor

	ordered  *wire.Handover
	state    wire.HandoverReport
	job      *job
	jobStep  wire.HandoverStep
	copiedAt time.Time // when the first copy began; zero after a reboot
}

func (h *handover) follow(o *wire.Order) {
	ordered := o.Handover
	h.ordered = ordered
	if ordered == nil || ordered.Rollout != h.state.Rollout {
		h.job.Cancel()
		h.state, h.job, h.copiedAt = wire.HandoverReport{}, nil, time.Time{}
	}
	h.stoppedFor = h.stoppedFor.follow(o)
	if ordered != nil {
		h.state.Rollout = ordered.Rollout
	}
}

// halts reports whether nothing may run.
func (h *handover) halts() bool { return h.stoppedFor.Rollout != "" }

// doubt says why the host stays stopped under the orders of a generation; "" unless the database was restored during the stop.
func (h *handover) doubt(generation uint64) string {
	if !h.halts() || h.stoppedFor.Generation == generation {
		return ""
	}
	return fmt.Sprintf("it was handing its data over to another host, and a restore of the database has lost how that ended; "+
		"bring that host back, or choose: forgeyard env home %s HOST", h.folder.Environment())
}

// advance takes the ordered step. base is what the host runs, and idle says that no process uses the volumes.
func (h *handover) advance(base *wire.Instance, idle bool) {
	o := h.ordered
	switch {
	case o == nil || h.state.Failure != "" || h.state.Step == o.Step:
	case h.job != nil && h.job.Done:
		h.finish(h.jobStep, h.job.Result.snapshot.ID, h.job.Result.err)
	case h.job != nil, o.Step == wire.Stopped && !idle:
	case o.Step == wire.Stopped && (h.save() != nil || !o.Backup):
		err := h.save()
		if err != nil {
			err = fmt.Errorf("%w; if the disk of the old home is failing, switch that host off, and restore again", err)
		}
		h.finish(o.Step, "", err)
	case base == nil, o.Step == wire.Copied && h.halts(): // see doubt
		h.finish(o.Step, "", errors.New("the host does not run the service, so it has nothing to hand over"))
	default:
		h.job, h.jobStep = eventloop.Start(h.loop, h.backUp(*o, base.Revision)), o.Step
	}
}

func (h *handover) finish(step wire.HandoverStep, snapshot string, err error) {
	h.job = nil
	if err != nil {
		h.state.Failure = err.Error()
	} else {
		h.state.Step, h.state.Snapshot = step, snapshot
	}
	h.loop.Again()
}

// backUp returns the work that copies all volumes on the disk, because a rollback may need one that this revision lacks.
func (h *handover) backUp(o wire.Handover, rev model.Revision) work {
	contents := restic.Contents{Paths: backupPaths(volumes.Names(h.folder), true), Version: rev.Version, Partial: o.Step == wire.Copied}
	if contents.Partial {
		h.copiedAt = time.Now()
	}
	copiedAt := h.copiedAt
	return func(ctx context.Context) (r result) {
		unlock, err := h.repositories.lock(ctx)
		if err != nil {
			return result{err: err}
		}
		defer unlock()
		if !contents.Partial {
			contents.Reread = copiedAt.IsZero()
			for _, path := range contents.Paths {
				contents.Reread = contents.Reread || volumes.MarkRecent(filepath.Join(string(h.folder), path), copiedAt.Add(-writebackTime)) != nil
			}
		}
		r.err = h.repositories.ofRollout(ctx, o.Rollout, rev, func(ctx context.Context, repository restic.Repository, _ wire.Repository) (err error) {
			r.snapshot, err = repository.Backup(ctx, contents)
			return err
		})
		return r
	}
}

func (h *handover) report(r *wire.Report) {
	if h.ordered != nil {
		r.Handover = new(h.state)
	}
	r.Problem = cmp.Or(h.doubt(r.Stamp.Generation), r.Problem)
}
