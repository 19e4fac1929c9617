// This file finds the snapshot that is wanted, or the base and the log that restore a moment.

package repository

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ChooseSnapshot returns the snapshot with the given id, or the newest snapshot if id is "".
func ChooseSnapshot(listing restic.Listing, id string, settings wire.Repository) (restic.Snapshot, error) {
	if s, found := listing.Find(id); found {
		return s, nil
	} else if id != "" && listing.Unreadable != "" {
		return s, fmt.Errorf("%s is not among the snapshots of %s that can be read (%s)", id, settings.Of, listing.Unreadable)
	} else if id != "" {
		return s, fmt.Errorf("%s is not a complete snapshot of %s; %s", id, settings.Of, HowToList(settings))
	}
	s, err := listing.Choose(restic.Expectation{Origin: settings.Origin, Last: settings.Last.ID, Recorded: settings.Recorded, Restored: settings.Restored})
	switch {
	case errors.Is(err, restic.ErrNoSnapshot):
		return s, fmt.Errorf("the repository %s has no complete snapshot of %s", settings.ShownRepository(), settings.Of)
	case errors.Is(err, restic.ErrForked):
		return s, fmt.Errorf("%w; choose a snapshot, and repeat the command with its id after the environment's name", err)
	case err != nil:
		return s, fmt.Errorf("%w; name the snapshot that you want, and %s", err, HowToList(settings))
	}
	return s, nil
}

// HowToList returns the end of an error that asks for the id of a snapshot.
func HowToList(settings wire.Repository) string {
	return fmt.Sprintf("list them with: forgeyard env backup %s --list", settings.Of)
}

// Moment is a plan to restore one.
type Moment struct {
	model.Snapshot
	Plan pglog.Plan
	Base restic.Snapshot
	// Origin is the newest snapshot from which the restored data descends.
	Origin restic.Origin
	// Replay is set, in place of the fields above, if the moment is in the fleet's log.
	Replay *wire.Replay
}

// knownBases is the listing of one environment's repository after a base.
type knownBases struct {
	repository, of string
	listing        restic.Listing
}

// ListFor lists the repository for a restore. That of a restore point needs only the bases of its history. No other
// host adds to those, so one that remembers them saves a run of restic. It forgets them, so that a second attempt
// notices a base that somebody has deleted.
func (o *Opener) ListFor(
	ctx context.Context, repo restic.Repository, settings wire.Repository, snapshot string,
) (restic.Listing, error) {
	named, _ := model.ParseMoment(snapshot)
	isOfPoint := func(s restic.Snapshot) bool { return s.Base.History == named.History }
	known := o.bases.Swap(nil)
	isSame := known != nil && known.repository == settings.Repository && known.of == settings.Of
	if isSame && named.History != "" && slices.ContainsFunc(known.listing.Bases, isOfPoint) {
		return known.listing, nil
	}
	return repo.List(ctx)
}

// DescribeTarget returns a target as the API shows it.
func DescribeTarget(t pglog.Target, version string) model.Snapshot {
	at := t.Time.UTC().Truncate(time.Microsecond)
	id := model.Moment{Time: at, History: t.History, Position: uint64(t.Position)}.ID()
	return model.Snapshot{ID: id, Time: at, Version: version}
}

// PlanMoment plans a target from the bases of an origin. A position may also be in the history of another.
func (o *Opener) PlanMoment(
	ctx context.Context, listing restic.Listing, settings wire.Repository, origin restic.Origin, target pglog.Target,
) (*Moment, error) {
	store, err := o.OpenWAL(settings)
	if err != nil {
		return nil, err
	}
	bases := listing.BasesOf(origin)
	isOfTarget := func(s restic.Snapshot) bool { return s.Base.History == target.History }
	if i := slices.IndexFunc(listing.Bases, isOfTarget); i >= 0 {
		bases = listing.BasesOf(listing.Head(listing.Bases[i].Origin))
	}
	plan, err := pglog.Choose(ctx, store, pglog.BasesOf(bases), target)
	if err != nil {
		return nil, err
	}
	base := bases[slices.IndexFunc(bases, func(s restic.Snapshot) bool { return s.ID == plan.Base.ID })]
	m := &Moment{Snapshot: DescribeTarget(plan.Target, base.Version), Plan: plan, Base: base, Origin: base.Origin}
	m.Bytes = base.Base.Bytes + plan.Bytes()
	return m, nil
}

// Remember keeps the listing after a base backup for ListFor.
func (o *Opener) Remember(settings wire.Repository, listing restic.Listing) {
	o.bases.Store(&knownBases{settings.Repository, settings.Of, listing})
}
