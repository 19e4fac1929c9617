// This file restores a moment of an external database from the WAL of the fleet's Patroni. A moment from before env
// replicate is in the environment's own WAL.

package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// inFleetLog returns the moment that a request asks for. The snapshot names the database.
func inFleetLog(near model.Snapshot, ask wire.Replay) repository.Choice {
	ask.Database = near.Database
	near.ID, near.Time = model.Moment{Time: ask.Time}.ID(), ask.Time
	return repository.Choice{Snapshot: near, InFleet: &ask}
}

// snapshotNear returns the last snapshot before a time, if that was taken elsewhere, or else the first such one after
// it. Its id is "" if there is neither.
func snapshotNear(snapshots []restic.Snapshot, origin restorepoint.Origin, at time.Time) (near restic.Snapshot) {
	isForeign := func(s restic.Snapshot) bool { return !origin.Owns(s.Origin) || s.DiscardedBy != "" }
	snapshots = slices.DeleteFunc(slices.Clone(snapshots), isForeign)
	slices.SortFunc(snapshots, func(a, b restic.Snapshot) int { return a.Time.Compare(b.Time) })
	for _, s := range snapshots {
		if s.Time.After(at) && near.Database != "" {
			break
		}
		near = s
	}
	if near.Database == "" {
		return restic.Snapshot{}
	}
	return near
}

// chooseInAnyWAL chooses from a catalogue. It leaves a time at which the database was in Patroni to a daemon.
func chooseInAnyWAL(
	ctx context.Context, repo restic.Repository, c *repository.Catalogue, rollout string,
) (repository.Choice, error) {
	if c.Target.Want != restorepoint.WantTime {
		return c.Choose(ctx, repo)
	}
	at := c.Target.Moment.Time
	near := snapshotNear(c.Listing.Complete, c.Lineage(), at)
	mayBeInOwnWAL := near.ID == "" || near.Time.After(at) && len(c.Listing.Bases) > 0
	if mayBeInOwnWAL {
		chosen, err := c.Choose(ctx, repo)
		if near.ID == "" || !errors.As(err, new(restorepoint.Unreachable)) {
			return chosen, err
		}
	}
	return inFleetLog(repository.Describe(near), wire.Replay{Rollout: rollout, Time: at}), nil
}

// downloadMoment makes the dump of a moment the volume of a database elsewhere.
func (s restoreStep) downloadMoment(
	ctx context.Context, repo restic.Repository, m repository.Choice,
) (scratch.Laid, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	second, release := s.scratch.Open(scratch.Job{
		Name: s.job.Task, Rev: asServer(s.job.Revision), Log: s.job.Log, Until: s.job.Until, Cancel: cancel,
		NeedsDump: true,
	})
	defer release()
	volume := s.Folder.Volumes(model.DumpsVolume)
	if err := errors.Join(s.Machine.RemoveRestored(ctx, volume), second.Create()); err != nil {
		return scratch.Laid{}, err
	}
	s.Loop.Go(func() { second.WatchSpace(ctx, cancel) })
	result, err := second.Lay(ctx, repo, scratch.Moment{Choice: m})
	if err != nil && ctx.Err() != nil {
		return result, context.Cause(ctx)
	}
	if err != nil {
		return result, err
	}
	if m.InFleet == nil {
		known, err := s.Daemon.Migrations(ctx, s.Folder.Environment(), s.Rollout, m.Snapshot.Time)
		if err != nil {
			return result, fmt.Errorf("the migrations of that moment cannot be fetched: %w", err)
		}
		result.Snapshot.Migrations = known.Marks
	}
	if err := s.checkServerDisk(model.RoomToLoad(result.Snapshot)); err != nil {
		return result, err
	}
	return result, os.Rename(second.Folder.Volumes(model.DumpsVolume), volume)
}

// downloadEnd is like downloadMoment for the end of the log of a fleet that has been recovered. The snapshot's id is ""
// if the newest snapshot must do instead.
func (s restoreStep) downloadEnd(
	ctx context.Context, repo restic.Repository, dump restorepoint.Point, newest model.Snapshot,
) (scratch.Laid, error) {
	ask := wire.Replay{Rollout: s.Rollout, Time: dump.Time(), Recovers: true, Undated: dump.Began.IsZero()}
	result, err := s.downloadMoment(ctx, repo, inFleetLog(newest, ask))
	switch {
	case err == nil:
		return result, nil
	case scratch.FailureOfReplay(err) == wire.NotLogged:
		return scratch.Laid{}, nil
	case scratch.FailureOfReplay(err) == wire.Unreachable:
		return scratch.Laid{Warning: restorepoint.Source{Point: dump, Loss: err}.Warning()}, nil
	}
	return scratch.Laid{}, fmt.Errorf("the end of the WAL cannot be restored: %w; "+
		"to do without the continuous backup, name the snapshot %s", err, newest.Summary())
}

// replayOfFleet restores the present from the fleet's log, if that has the database of a snapshot.
func (d drill) replayOfFleet(ctx context.Context, newest model.Snapshot) error {
	if err := d.Lack(scratch.Needs(newest, d.job.Revision.Service, 0)); err != nil {
		return err
	}
	files, err := d.Receive(ctx, inFleetLog(newest, wire.Replay{}))
	switch {
	case scratch.FailureOfReplay(err) == wire.NotLogged:
		return nil
	case errors.Is(err, uplink.ErrLost):
		return tasks.Skipped("the daemon that replayed the WAL has gone")
	case err != nil:
		return fmt.Errorf("the continuous backup does not reach the present: %w", err)
	}
	err = d.WhileServing(ctx, func(ctx context.Context) error { return d.loadAndCheck(ctx, files.Snapshot) })
	d.proof.Replayed = err == nil
	return err
}
