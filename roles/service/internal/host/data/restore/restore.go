// Package restore is the sequence of a restore, and of the arriving end of a move.
//
//	check      choose the snapshot or the moment, and refuse what cannot succeed (check.go)
//	fill       download it beside the live data, and let a scratch.Filler make data of it (download.go, fill.go);
//	           a server of ours replays a moment (moment.go)
//	verify     check that data in a second server, and give it what belongs to the present one (ahead.go)
//	switch     put it in the place of the live data: package guard swaps folders, and external.go renames databases;
//	           SQLite first gets the live data's last numbers (carry.go)
//	set aside  keep the replaced data, which package backup then stores
//
// The service runs until the switch. Each step takes the result of the one before it. An external database takes the
// same steps as tasks, and a drill takes the first three.
//
// This file has the steps that the keeper calls.
package restore

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/backup"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Restores takes the steps of restores, moves and drills. It is safe for concurrent use.
type Restores struct {
	workspace.Workspace
	repositories *repository.Opener
	scratch      *scratch.Folder
	wal          *backup.WAL
	databases    *backup.Databases
	slot         *DrillSlot
	// last is the result of the last restore that has reached the step Ready, or nil. A later rollout may take it over.
	last atomic.Pointer[Replacement]
}

// New returns the Restores of an environment.
func New(
	w workspace.Workspace, repositories *repository.Opener, wal *backup.WAL, d *backup.Databases, slot *DrillSlot,
) *Restores {
	return &Restores{
		Workspace: w, repositories: repositories, scratch: scratch.NewFolder(w, repositories), wal: wal, databases: d,
		slot: slot,
	}
}

// Sweep deletes what a killed keeper has left in the scratch folder. It does not block.
func (r *Restores) Sweep() { r.scratch.Sweep() }

// Evict ends the drill of an environment that is leaving the host. It does not wait.
func (r *Restores) Evict() { r.slot.Evict(r.Folder.Environment()) }

// Check checks a restore or a move as far as possible without stopping the service, and chooses what a restore takes.
// A move's snapshot is taken later.
func (r *Restores) Check(ctx context.Context, o wire.Rollout) (*Choice, error) {
	if err := volumes.CheckSwap(r.Folder); err != nil {
		return nil, err
	}
	if earlier := r.earlier(o); earlier != nil {
		return &earlier.choice, nil
	}
	defer r.slot.Preempt(ctx, "a restore")()
	c, err := r.choose(ctx, o)
	return &c, err
}

// Fill downloads what Check has chosen, and fills and verifies the data if the rollout allows that. `chosen` is nil if
// an earlier keeper has made the check. `running` is the revision that runs on the present volumes, or nil. The output
// of a load goes to `last`.
func (r *Restores) Fill(
	ctx context.Context, o wire.Rollout, chosen *Choice, running *model.Revision, last *output.Tail,
) (p *Replacement, err error) {
	defer r.slot.Preempt(ctx, "a restore")()
	if earlier := r.earlier(o); earlier != nil {
		p, err = r.takeOver(ctx, o, *earlier)
	} else {
		p, err = r.fillWithFallbacks(ctx, o, chosen, running, last)
	}
	if err != nil {
		return nil, err
	}
	p.discardsWAL, p.rollout, p.recordsSwitch = r.wal.HasAllData(ctx), o.ID, o.Restore.RecordsSwitch
	return p, nil
}

func (r *Restores) fillWithFallbacks(
	ctx context.Context, o wire.Rollout, chosen *Choice, running *model.Revision, last *output.Tail,
) (*Replacement, error) {
	if chosen == nil {
		c, err := r.choose(ctx, o)
		if err != nil {
			return nil, err
		}
		chosen = &c
	}
	for c := *chosen; ; {
		p, err := r.fillChosen(ctx, o, c, running, last)
		if err == nil {
			return p, nil
		}
		if c, err = r.fallBack(ctx, o, c, err); err != nil {
			return nil, err
		}
	}
}

func (r *Restores) fillChosen(
	ctx context.Context, o wire.Rollout, c Choice, running *model.Revision, last *output.Tail,
) (*Replacement, error) {
	p := &Replacement{rollout: o.ID, choice: c}
	p.warn(strings.Join(c.failures, "\n"))
	p.warn(c.Warning())
	err := r.fetchForCopy(ctx, o, p, running)
	if err != nil {
		return nil, err
	}
	if !c.IsMoment() || c.Point.IsJournal {
		report := r.databases.Learn(ctx, o, p.databases)
		if p.databases = report.Known; len(report.Failed) > 0 {
			damage := fmt.Sprintf("at %s, the SQLite database %s", c.ID(), report.Failed[0])
			if !c.catalogue.Target.IsNamed() {
				return nil, fmt.Errorf("%s; choose an earlier moment with --at", damage)
			}
			p.warn(damage)
		}
	}
	if err := r.planCarry(ctx, o, p); err != nil {
		return nil, err
	}
	if o.Restore.LoadsAhead && p.filler.NeedsServer() {
		if err := r.fillAhead(ctx, o, p, running, last); err != nil {
			return nil, err
		}
	}
	if !p.filled {
		if p.server, err = r.readServer(ctx, o, c, running); err != nil {
			return nil, err
		}
	}
	r.last.Store(p)
	return new(*p), nil
}

// Finish completes a restore in the service that has just started on the switched volumes, with its port closed.
// It returns what the user must know about the data, or "". The output of a load goes to `last`.
func (r *Restores) Finish(
	ctx context.Context, rev model.Revision, p Replacement, last *output.Tail,
) (warning string, err error) {
	if err := r.checkStartedOnReplay(ctx, rev, p); err != nil {
		return "", err
	}
	if p.carry != nil {
		p.warnings = append(p.warnings, p.carry.warnings...)
	}
	if !p.filled && needsFill(p.filler, p.server.passwords) {
		if err := r.fillLate(ctx, rev, &p, last); err != nil {
			return "", err
		}
	}
	if err := r.advanceSequences(ctx, rev, &p); err != nil {
		return "", err
	}
	if p.recordsSwitch {
		if err := r.recordSwitch(ctx, rev, p); err != nil {
			p.warn("until its next backup, a loss of this server would bring back the replaced data, " +
				"because the bucket has not recorded this restore: " + err.Error())
		}
	}
	return p.Warning(), nil
}

// recordSwitch records the restore in the bucket, unless the repository has none or belongs to another lineage.
func (r *Restores) recordSwitch(ctx context.Context, rev model.Revision, p Replacement) error {
	return r.repositories.WithSettings(ctx, p.rollout, func(ctx context.Context, settings wire.Repository) error {
		store, err := r.repositories.OpenWAL(settings)
		isOwnLineage := !settings.Restored && settings.Recorded.Fleet == settings.Origin.Fleet
		if err != nil || store == nil || !isOwnLineage || p.source == "" {
			return err
		}
		restored := backup.Restored{Rollout: p.rollout, Revision: rev, Source: p.source, Replayed: p.replayed}
		if p.replayed.System != "" {
			restored.Replayed.ID = p.choice.Point.Span.Stream
		}
		origin := settings.Origin.Continue(restorepoint.Past{Recorded: settings.Recorded})
		return r.wal.RecordSwitch(ctx, store, settings.Repository, origin, restored)
	})
}
