// This file reads the catalogue of a repository, and has package restorepoint choose from it.

package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// knownBases is the listing of one environment's repository after a base backup.
type knownBases struct {
	repository, of string
	listing        restic.Listing
}

// Remember keeps the listing after a base backup, so that the next restore of a position needs no run of restic.
func (o *Opener) Remember(settings wire.Repository, listing restic.Listing) {
	o.bases.Store(&knownBases{settings.Repository, settings.Of, listing})
}

// list lists the repository for a target. A position needs only the bases of its WAL stream, to which no other host
// adds. The remembered ones are used once, so that a second attempt notices a base that somebody has deleted.
func (o *Opener) list(
	ctx context.Context, repo restic.Repository, settings wire.Repository, target restorepoint.Target,
) (restic.Listing, error) {
	isOfStream := func(s restic.Snapshot) bool { return s.Base.History == target.Moment.History }
	known := o.bases.Swap(nil)
	isSame := known != nil && known.repository == settings.Repository && known.of == settings.Of
	if isSame && target.Want == restorepoint.WantPosition && slices.ContainsFunc(known.listing.Bases, isOfStream) {
		return known.listing, nil
	}
	return repo.List(ctx)
}

// Request says what is to be chosen.
type Request struct {
	Settings wire.Repository
	Target   restorepoint.Target
	// SnapshotsOnly is true if nothing can replay a WAL.
	SnapshotsOnly bool
	// Journal is true if the service's moments are those of a journal, and not of a WAL.
	Journal bool
	// DoubtsShrunk puts a newest snapshot in doubt that is less than half as large as the last sound one.
	DoubtsShrunk bool
}

// Catalogue lists the restore points for a request. It is not safe for concurrent use.
type Catalogue struct {
	Request
	Listing restic.Listing
	points  *pglog.Catalogue
	opener  *Opener
}

// Choice is a plan with what its download needs.
type Choice struct {
	restorepoint.Plan
	// Snapshot is the source as the API shows it.
	Snapshot model.Snapshot
	// Stored is the snapshot to download, which may be a base backup. Replay then has the WAL that follows it.
	Stored restic.Snapshot
	Replay pglog.Plan
	// InFleet is set, in place of everything but Snapshot, for a moment in the WAL of the fleet's Patroni.
	InFleet *wire.Replay
}

// IsMoment reports whether the choice needs a replay.
func (c Choice) IsMoment() bool { return c.InFleet != nil || c.Point.Kind == restorepoint.WAL }

// ReadCatalogue lists what a repository and its WAL have for a request.
func (o *Opener) ReadCatalogue(ctx context.Context, repo restic.Repository, r Request) (*Catalogue, error) {
	listing, err := o.list(ctx, repo, r.Settings, r.Target)
	if err != nil {
		return nil, err
	}
	listing.Bases = slices.DeleteFunc(slices.Clone(listing.Bases), func(s restic.Snapshot) bool {
		return r.SnapshotsOnly || s.Base.IsJournal != r.Journal
	})
	store, err := o.OpenWAL(r.Settings)
	if err != nil {
		return nil, err
	}
	points, err := pglog.ReadCatalogue(ctx, listing, store, r.Settings.Expectation(), r.Target)
	if err != nil {
		return nil, err
	}
	c := &Catalogue{Request: r, Listing: listing, points: points, opener: o}
	c.reportGaps()
	return c, nil
}

func (c *Catalogue) reportGaps() {
	if !c.SnapshotsOnly && c.Settings.Of == c.opener.Folder.Environment() {
		c.opener.FoundGaps(c.points.Gaps())
	}
}

// Choose reads the catalogue, and chooses from it.
func (o *Opener) Choose(ctx context.Context, repo restic.Repository, r Request) (Choice, error) {
	c, err := o.ReadCatalogue(ctx, repo, r)
	if err != nil {
		return Choice{}, err
	}
	return c.Choose(ctx, repo)
}

// Choose plans the restore of the request's target. Its errors say what the user can do.
func (c *Catalogue) Choose(ctx context.Context, repo restic.Repository) (Choice, error) {
	for {
		plan, err := c.points.Choose(ctx, c.Target)
		if err != nil {
			return Choice{}, c.advise(err)
		}
		chosen := Choice{Plan: plan, Stored: c.Listing.SnapshotOf(plan.Point)}
		if chosen.IsMoment() {
			chosen.Snapshot = DescribeMoment(plan.Stop.Moment, plan.Point.Version)
			chosen.Replay = c.points.Replay(plan.Source)
			chosen.Snapshot.Bytes = plan.Bytes()
			return chosen, nil
		}
		if chosen.Stored.Is(c.Settings.Last.ID) { // restic 0.14 lists no sizes.
			chosen.Stored.Bytes = cmp.Or(chosen.Stored.Bytes, c.Settings.Last.Bytes)
		}
		shrunk, err := c.shrinkageOf(ctx, repo, &chosen.Stored)
		if err != nil || shrunk == "" || plan.Point.Doubt != nil {
			chosen.Snapshot = DescribeWithMigrations(chosen.Stored)
			return chosen, err
		}
		c.points.Catalogue = c.points.Doubting(plan.Point.ID, fmt.Errorf(
			"%s, so choose between it and an earlier one, such as %s from before the data shrank",
			shrunk, cmp.Or(c.Settings.Sound.ID, "one")))
	}
}

// shrinkageOf says how a snapshot is suspiciously small, or returns "". The daemon has judged the last backup that it
// knows, and the size of any other is compared here.
func (c *Catalogue) shrinkageOf(ctx context.Context, repo restic.Repository, s *restic.Snapshot) (_ string, err error) {
	sound := c.Settings.Sound
	// A record of feature version 11 has a warning even if the earlier snapshot is small.
	isSmall := sound.ID != "" && !restic.HasShrunk(sound.Bytes, 0)
	if !c.DoubtsShrunk || c.Target.IsNamed() || isSmall {
		return "", nil
	}
	isUnjudged := s.Interim || c.Settings.Restored && !s.Is(c.Settings.Last.ID)
	if !isUnjudged || sound.ID == "" || s.Dump != sound.Dump {
		return c.Settings.Shrunk, nil
	}
	if s.Bytes == 0 {
		s.Bytes, err = repo.Size(ctx, s.ID)
	}
	return s.ShrunkFrom(sound.Bytes), err
}

// Lineage returns the lineage to which a time refers. It is zero if a person must choose among several.
func (c *Catalogue) Lineage() restorepoint.Origin {
	own, _ := c.points.LineageOfTimes() // Choose reports the error.
	return own
}

// NoteFailure records why a choice could not be restored, so that the next one avoids it.
func (c *Catalogue) NoteFailure(failed Choice, failure error) {
	c.points.NoteFailure(failed.Source, failure)
	if errors.Is(failure, pglog.ErrDamaged) || errors.Is(failure, restic.ErrLostData) { // Any other failure may pass.
		c.reportGaps()
	}
}

func (c *Catalogue) advise(err error) error {
	of := c.Settings.Of
	switch {
	case errors.Is(err, restorepoint.ErrUnknownSnapshot):
		return fmt.Errorf("%s is not a complete snapshot of %s; %s", c.Target.Snapshot, of, HowToList(c.Settings))
	case errors.Is(err, restorepoint.ErrNoSnapshot):
		return fmt.Errorf("the repository %s has no complete snapshot of %s", c.Settings.ShownRepository(), of)
	case errors.Is(err, restorepoint.ErrForked):
		return fmt.Errorf("%w; choose a snapshot, and repeat the command with its id after the environment's name", err)
	case c.Target.IsMoment():
		return fmt.Errorf("the moment %s cannot be restored: %w", c.Target.Moment.ID(), err)
	}
	return fmt.Errorf("%w; name the snapshot that you want, and %s", err, HowToList(c.Settings))
}

// HowToList returns the end of an error that asks for the id of a snapshot.
func HowToList(settings wire.Repository) string {
	return fmt.Sprintf("list them with: forgeyard env backup %s --list", settings.Of)
}
