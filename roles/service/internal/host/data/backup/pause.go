// This file stops the service while its volumes are copied.

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/guard"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// longPause is how long a service may be stopped for a backup before that is reported as a problem.
const longPause = 5 * time.Minute

// pause is a request to stop the service while a backup copies its files. It is kept only in memory,
// so a keeper crash cannot leave the service stopped.
type pause struct {
	revision string                  // the revision that the backup expects to be running, or "" if the environment is stopped
	cancel   context.CancelCauseFunc // stops the backup from copying the volumes
	granted  chan struct{}           // closed once no process of the service is left
	began    time.Time               // when the service was told to stop
	atRest   bool
}

// otherRevision is the error for a backup that must start again, because a rollout went live while it waited.
type otherRevision struct{ model.Revision }

func (r otherRevision) Error() string { return r.Version + " has gone live during the backup" }

// whilePaused stops the service, and calls the function backUp once nothing uses the volumes. backUp's context is cancelled if a rollout needs the service.
func (b *Backups) whilePaused(
	ctx context.Context, job tasks.BackupJob, backUp func(context.Context) (taken, error),
) (t taken, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	p := &pause{cancel: cancel, granted: make(chan struct{})}
	if !job.Stopped {
		p.revision = job.Revision.ID
	}
	b.Loop.Post(func() { b.pause = p })
	defer b.Loop.Post(func() { b.pause = nil })
	select {
	case <-p.granted:
	case <-ctx.Done():
		return t, context.Cause(ctx)
	}
	killed := b.Runner.KilledSince(p.began)
	t, err = backUp(ctx)
	t.killed = killed
	if !job.Stopped {
		_, _ = fmt.Fprintf(job.Log, "== the service was stopped for %s\n", time.Since(p.began).Round(time.Millisecond))
	}
	return t, err
}

// Advance handles a backup that needs the service to be stopped, and reports whether it must be stopped
// now. The service stays stopped until restic exits, so that its files do not change during the backup.
func (b *Backups) Advance(f guard.Facts) (paused bool) {
	switch p := b.pause; {
	case p == nil:
	case f.Changing && b.paused():
		p.cancel(errors.New("the backup was cancelled, because it had stopped the service and a rollout needed the service"))
	case f.Changing, f.Writing:
	case !b.paused() && f.Base != nil && f.Base.Revision.ID != p.revision:
		p.cancel(otherRevision{f.Base.Revision})
	case !b.paused():
		p.began = time.Now()
		b.Loop.Again()
	case f.Stopped && !p.atRest:
		p.atRest = true
		close(p.granted)
	}
	return b.paused()
}

func (b *Backups) paused() bool { return b.pause != nil && !b.pause.began.IsZero() }

// Report updates the host's report r if the service is stopped for a backup. It shows the service as
// serving, with a warning, so that a brief stop does not look like a failure.
func (b *Backups) Report(r *wire.Report, base *wire.Instance) {
	if !b.paused() || base == nil {
		return
	}
	r.Serving, r.Revision, r.Version = base.ID, base.Revision.ID, base.Revision.Version
	r.Warn(wire.WarnBackupStop, "it is stopped for a backup")
	if b.Loop.Due(b.pause.began.Add(longPause)) {
		r.Problem = cmp.Or(r.Problem, fmt.Sprintf("it has been stopped for a backup for more than %s; to start it: forgeyard env tasks %s --cancel %s",
			longPause, b.Folder.Environment(), model.BackupTask))
	}
}
