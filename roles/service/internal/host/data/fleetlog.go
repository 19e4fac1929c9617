// This file gets a moment of a database elsewhere. A daemon replays the log of the fleet's Patroni, and sends the
// dump of that one database. A moment from before env replicate is in the environment's own log.

package data

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// replayError is a daemon's account of a replay that has failed.
type replayError struct{ wire.ReplayLine }

func (e replayError) Error() string { return e.Note }

func failureOfReplay(err error) wire.ReplayFailure {
	e, _ := errors.AsType[replayError](err)
	return e.Failure
}

// inFleetLog returns the moment that a request asks for. The snapshot names the database.
func inFleetLog(near model.Snapshot, ask wire.Replay) *moment {
	ask.Database = near.Database
	near.ID, near.Time = model.Moment{Time: ask.Time}.ID(), ask.Time
	return &moment{Snapshot: near, replay: &ask}
}

// snapshotNear returns the last snapshot before a time, if that was taken elsewhere, or else the first such one after
// it. Its id is "" if there is neither.
func snapshotNear(snapshots []restic.Snapshot, origin restic.Origin, at time.Time) (near restic.Snapshot) {
	isForeign := func(s restic.Snapshot) bool { return !origin.Owns(s) || s.DiscardedBy != "" }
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

// planNamed plans a moment that a rollout names, in the log that has it.
func (r *repositories) planNamed(
	ctx context.Context, listing restic.Listing, settings wire.Repository, rollout string, named model.Moment,
) (*moment, error) {
	origin, err := ownOrigin(listing, settings)
	if err != nil && named.History == "" {
		return nil, err
	}
	near := snapshotNear(listing.Complete, origin, named.Time)
	mayBeInFleet := near.ID != "" && named.History == ""
	if !mayBeInFleet || near.Time.After(named.Time) && len(listing.Bases) > 0 {
		m, err := r.planMoment(ctx, listing, settings, origin, targetOf(named))
		if err == nil {
			return m, nil
		}
		if !mayBeInFleet || !errors.As(err, new(pglog.Unreachable)) {
			return nil, fmt.Errorf("the moment %s cannot be restored: %w", named.ID(), err)
		}
	}
	return inFleetLog(describe(near), wire.Replay{Rollout: rollout, Time: named.Time}), nil
}

// receive puts the dump that a daemon makes of a moment into the empty scratch folder.
func (s scratch) receive(ctx context.Context, m *moment) (result laid, err error) {
	body, err := s.Daemon.Replay(ctx, s.live.Environment(), *m.replay)
	if err != nil {
		return result, err
	}
	defer body.Close()
	answer := bufio.NewReader(body)
	var line wire.ReplayLine
	for line.Snapshot.ID == "" {
		text, err := answer.ReadBytes('\n')
		if line = (wire.ReplayLine{}); err != nil || json.Unmarshal(text, &line) != nil {
			return result, errors.Join(context.Cause(ctx), uplink.ErrLost)
		}
		if line.Failure != "" {
			return result, replayError{line}
		}
		if line.Note != "" {
			s.note("%s", line.Note)
		}
	}
	line.Snapshot.Version = m.Version
	archive, err := gzip.NewReader(answer)
	if err != nil {
		return result, uplink.ErrLost
	}
	archive.Multistream(false)
	extract := []string{"tar", "-xof", "-", "-C", s.rev.Service.Volumes[model.DumpsVolume]}
	err = s.feed(ctx, s.rev, extract, archive)
	// Only the checksum at the end shows that nothing was cut off. The reader repeats an earlier error.
	if _, cut := io.Copy(io.Discard, archive); cut != nil && ctx.Err() == nil {
		return result, uplink.ErrLost
	}
	if err != nil {
		return result, fmt.Errorf("the dump cannot be unpacked: %w", err)
	}
	return laid{snapshot: line.Snapshot, filler: fromDump{line.Snapshot}, warning: line.Warning}, s.keepOnlyDump(ctx)
}

// downloadMoment makes the dump of a moment the volume of a database elsewhere.
func (s restoreStep) downloadMoment(ctx context.Context, repository restic.Repository, m *moment) (laid, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	second, release := s.openScratch(scratchJob{
		name: s.job.Task, rev: asServer(s.job.Revision), log: s.job.Log, until: s.job.Until, cancel: cancel,
		needsDump: true,
	})
	defer release()
	volume := s.Folder.Volumes(model.DumpsVolume)
	if err := errors.Join(s.Machine.RemoveRestored(ctx, volume), second.createScratch()); err != nil {
		return laid{}, err
	}
	s.Loop.Go(func() { second.watchSpace(ctx, cancel) })
	result, err := second.lay(ctx, repository, m)
	if err != nil && ctx.Err() != nil {
		return result, context.Cause(ctx)
	}
	if err != nil {
		return result, err
	}
	if m.replay == nil {
		known, err := s.Daemon.Migrations(ctx, s.Folder.Environment(), s.Rollout, m.Time)
		if err != nil {
			return result, fmt.Errorf("the migrations of that moment cannot be fetched: %w", err)
		}
		result.snapshot.Migrations = known.Marks
	}
	if err := s.checkServerDisk(model.RoomToLoad(result.snapshot)); err != nil {
		return result, err
	}
	return result, os.Rename(second.Folder.Volumes(model.DumpsVolume), volume)
}

// downloadEnd is like downloadMoment for the end of the log of a fleet that has been recovered. The snapshot's id is ""
// if the newest snapshot must do instead.
func (s restoreStep) downloadEnd(
	ctx context.Context, repository restic.Repository, dump restic.Snapshot,
) (laid, error) {
	newest := describeWithMigrations(dump)
	ask := wire.Replay{Rollout: s.Rollout, Time: completeAt(dump), Recovers: true}
	result, err := s.downloadMoment(ctx, repository, inFleetLog(newest, ask))
	switch c := (choice{instead: newest}); {
	case err == nil:
		_, doubt := weighEnd(dump, result.snapshot, "")
		result.warning = strings.Trim(result.warning+"; "+doubt, "; ")
		return result, nil
	case failureOfReplay(err) == wire.NotLogged:
		return laid{}, nil
	case failureOfReplay(err) == wire.Unreachable:
		return laid{warning: c.without(err.Error()).warning}, nil
	}
	return laid{}, fmt.Errorf("the end of the log cannot be restored: %w; to do without the log, name the snapshot %s",
		err, newest.Summary())
}

// replayOfFleet restores the present from the fleet's log, if that has the database of a snapshot.
func (d drill) replayOfFleet(ctx context.Context, newest model.Snapshot) error {
	if err := d.lack(needs(newest, d.job.Revision.Service, 0)); err != nil {
		return err
	}
	files, err := d.receive(ctx, inFleetLog(newest, wire.Replay{}))
	switch {
	case failureOfReplay(err) == wire.NotLogged:
		return nil
	case errors.Is(err, uplink.ErrLost):
		return tasks.Skipped("the daemon that replayed the log has gone")
	case err != nil:
		return fmt.Errorf("the log does not reach the present: %w", err)
	}
	err = d.whileServing(ctx, func(ctx context.Context) error { return d.loadAndCheck(ctx, files.snapshot) })
	d.proof.Replayed = err == nil
	return err
}

// surveyLeftLog finds the end of the log from before env replicate. It returns nil except for the first snapshot that
// is taken elsewhere.
func (b *Backups) surveyLeftLog(
	ctx context.Context, repository restic.Repository, job tasks.BackupJob, taken model.Snapshot,
) *wire.LogResult {
	settings := job.Repository
	if taken.Database == "" || settings.Last.ID == "" || settings.Last.Database != "" || !settings.TakesLog() {
		return nil
	}
	var found wire.LogResult
	listing, listErr := repository.List(ctx)
	store, err := b.openLog(settings)
	if err = errors.Join(listErr, err); err == nil {
		found.Spans, err = surveyLog(ctx, store, listing.BasesOf(settings.Origin))
	}
	if err != nil {
		warn(job.Log, "the status may show too early an end of the former server's log: %v", err)
		return nil
	}
	return &found
}

// expireOwnLog deletes the log from before env replicate, once all of it is older than the retention.
func (b *Backups) expireOwnLog(ctx context.Context, repository restic.Repository, job tasks.BackupJob) {
	settings := job.Repository
	if job.Revision.External == nil || !settings.TakesLog() || settings.Restored {
		return
	}
	listing, err := repository.List(ctx)
	if err != nil || len(listing.Bases) == 0 { // The check that follows reports the error.
		return
	}
	store, err := b.openLog(settings)
	if err == nil {
		err = expireLog(ctx, repository, store, &listing, settings)
	}
	if err != nil {
		warn(job.Log, "the log of more than seven days ago was not deleted: %v", err)
	}
}
