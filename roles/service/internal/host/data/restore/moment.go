// This file chooses the base and the log that restore a moment.

package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// idleLog is by how much the end of an idle server's log may precede a snapshot that has nothing more.
const idleLog = 2 * time.Minute

// isUndated reports whether a snapshot is a dump that lacks the tag began.
func isUndated(s restic.Snapshot) bool { return s.Dump && s.Began.IsZero() }

// completeAt returns the time up to which a snapshot has all writes. For a dump, that is when it began. An undated one
// counts as older than any WAL that was still being stored when it ended.
func completeAt(s restic.Snapshot) time.Time {
	switch {
	case isUndated(s):
		return s.Time.Add(-idleLog)
	case s.Dump:
		return s.Began
	}
	return s.Time
}

// weighEnd decides between the newest snapshot and the end of the WAL, which has all writes up to a time. `gap`
// describes a gap that follows that end, or is "". It returns what the user must know about the choice.
func weighEnd(newest restic.Snapshot, end model.Snapshot, gap string) (takesWAL bool, warning string) {
	instead := Choice{instead: repository.Describe(newest)}
	lead := completeAt(newest).Sub(end.Time)
	hasStalled := isUndated(newest) || newest.Dump && lead > idleLog
	switch {
	case lead > 0 && (gap != "" || hasStalled):
		return false, instead.without(cmp.Or(gap, "the stored log ends at "+end.ID)).warning
	case lead > 0: // The server was idle or stopped.
		return false, ""
	case gap != "":
		return true, "the end of the log cannot be had, so later writes are lost: " + gap
	case isUndated(newest) && newest.Time.After(end.Time):
		return true, fmt.Sprintf("the snapshot %s has ended after the stored WAL, and may have later writes",
			instead.instead.Summary())
	}
	return true, ""
}

// Choice is what the check of a restore has chosen.
type Choice struct {
	moment *repository.Moment // may be nil
	// instead is the snapshot that is restored without a moment. It is zero if the user has named the moment.
	instead model.Snapshot
	// insteadAt is the time up to which that snapshot has all writes.
	insteadAt time.Time
	warning   string
}

func targetOf(m model.Moment) pglog.Target {
	return pglog.Target{Time: m.Time, History: m.History, Position: pglog.Position(m.Position)}
}

// ownOrigin returns the origin whose log a time refers to.
func ownOrigin(listing restic.Listing, settings wire.Repository) (restic.Origin, error) {
	if settings.Recorded.Fleet != "" && !settings.Restored {
		return settings.Recorded, nil
	}
	newest, err := repository.ChooseSnapshot(listing, "", settings)
	if err != nil && settings.Recorded.Fleet != "" {
		return settings.Recorded, nil
	}
	return newest.Origin, err
}

// chooseMoment plans the restore of a moment that was named.
func (r *Restores) chooseMoment(
	ctx context.Context, listing restic.Listing, settings wire.Repository, o wire.Rollout, named model.Moment,
) (*repository.Moment, error) {
	if rev := o.Candidate.Revision; !rev.Service.HasLog() {
		return nil, fmt.Errorf("a moment needs backup: postgres, which version %s lacks; add --version", rev.Version)
	}
	m, err := r.planNamed(ctx, listing, settings, o.ID, named)
	if err != nil {
		return nil, err
	}
	return m, r.checkRoomFor(m)
}

func (r *Restores) checkRoomFor(m *repository.Moment) error {
	free, err := r.Machine.DiskFree(string(r.Folder))
	if err == nil && m.Bytes+workspace.SpareSpace > free {
		return errNoRoom(m.ID, m.Bytes, r.Folder, free)
	}
	return err
}

// chooseEnd plans the restore of the end of the log, unless the newest snapshot is at least as good.
func (r *Restores) chooseEnd(
	ctx context.Context, listing restic.Listing, settings wire.Repository, newest restic.Snapshot,
) (c Choice, err error) {
	c.instead, c.insteadAt = repository.DescribeWithMigrations(newest), completeAt(newest)
	if len(listing.BasesOf(newest.Origin)) == 0 {
		return c, nil
	}
	m, err := r.repositories.PlanMoment(ctx, listing, settings, newest.Origin, pglog.Target{})
	if unreachable, ok := errors.AsType[pglog.Unreachable](err); ok {
		return c.without(unreachable.Cause), nil
	}
	if err != nil {
		return c, err
	}
	m.Origin = listing.Head(m.Origin)
	var takesWAL bool
	if takesWAL, c.warning = weighEnd(newest, m.Snapshot, m.Plan.Gap); !takesWAL {
		return c, nil
	}
	c.moment = m
	return c, r.checkRoomFor(m)
}

// adviseEnds names the end of the log of each history of backups, as the end of an error. It returns "" without any.
func (r *Restores) adviseEnds(ctx context.Context, listing restic.Listing, settings wire.Repository) string {
	var ends []string
	for i, base := range listing.Bases {
		isOfSameFleet := func(other restic.Snapshot) bool { return other.Origin.SharesHistory(base.Origin) }
		if slices.IndexFunc(listing.Bases, isOfSameFleet) < i {
			continue
		}
		if m, err := r.repositories.PlanMoment(ctx, listing, settings, base.Origin, pglog.Target{}); err == nil {
			ends = append(ends, fmt.Sprintf("%s (generation %d)", m.ID, base.Origin.Generation))
		}
	}
	if len(ends) == 0 {
		return ""
	}
	return "; to lose no write, name the end of that history's log instead: " + strings.Join(ends, " or ")
}

// without returns the choice of the newest snapshot in place of the log.
func (c Choice) without(cause string) Choice {
	c.moment = nil
	c.warning = fmt.Sprintf("the end of the log cannot be had, so the writes after the snapshot %s are lost: %s",
		c.instead.Summary(), cause)
	return c
}

// Snapshot returns what the choice restores.
func (c Choice) Snapshot() model.Snapshot {
	if c.moment != nil {
		return c.moment.Snapshot
	}
	return c.instead
}

// explain adds the way around the log to the failure of a restore that has wanted its end.
func (c Choice) explain(failure error) error {
	if failure == nil || c.moment == nil || c.instead.ID == "" {
		return failure
	}
	return fmt.Errorf("%w; to do without the log, name the snapshot %s", failure, c.instead.Summary())
}

// fallBack chooses the next best after the end of the log has proved unusable. It returns false if the failure may
// pass, or if the user has named the moment.
func (r *Restores) fallBack(ctx context.Context, o wire.Rollout, c Choice, failure error) (_ Choice, ok bool) {
	damage, isDamage := errors.AsType[pglog.Damage](failure)
	isPermanent := ctx.Err() == nil && (isDamage || errors.As(failure, new(scratch.Unreplayable)))
	if c.moment == nil || c.instead.ID == "" || !isPermanent {
		return c, false
	}
	next := c.without(failure.Error())
	if sound := damage.Sound; sound.Time.After(c.insteadAt) && sound.Position < c.moment.Plan.Target.Position {
		err := r.repositories.OfRollout(ctx, o.ID, o.Candidate.Revision, func(
			ctx context.Context, _ restic.Repository, settings wire.Repository,
		) (err error) {
			listing := restic.Listing{Bases: []restic.Snapshot{c.moment.Base}}
			next.moment, err = r.repositories.PlanMoment(ctx, listing, settings, c.moment.Origin, sound)
			return err
		})
		if err != nil {
			return c, false
		}
		next.moment.Origin = c.moment.Origin
		next.warning = "the end of the log cannot be had, so later writes are lost: " + failure.Error()
	}
	return next, true
}

// migrationsOf returns the marks of a moment. The fleet knows them, unless it has been recovered from a backup that
// is older than a restore or a migration in the log.
func migrationsOf(known wire.Migrations, isRecovered bool, base restic.Snapshot, notes []string) string {
	if !isRecovered {
		return known.Marks
	}
	marks := strings.Fields(known.Marks)
	if !slices.Contains(known.Histories, base.Base.History) {
		marks = strings.Fields(base.Migrations)
	}
	for _, mark := range slices.Concat(strings.Fields(base.Migrations), notes) {
		fields := strings.Split(mark, ":")
		if len(fields) < 3 || fields[1] <= known.Newest || strings.ContainsAny(mark, " \n") {
			continue
		}
		isOfApplication := func(other string) bool { return strings.HasPrefix(other, fields[0]+":") }
		marks = append(slices.DeleteFunc(marks, isOfApplication), mark)
	}
	return strings.Join(marks, " ")
}
