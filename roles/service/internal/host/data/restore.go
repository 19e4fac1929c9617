// This file is the sequence of a restore, and of the arriving end of a move.
//
//	check      choose the snapshot or the moment, and refuse what cannot succeed (check.go, moment.go)
//	fill       download it beside the live data, and let a [filler] make data of it (fill.go, replay.go)
//	verify     check that data in a second server, and give it what belongs to the present one (ahead.go)
//	switch     put it in the place of the live data, by a [folderSwitch] or a [renameSwitch] (switch.go);
//	           SQLite first gets the live data's last numbers (carry.go)
//	set aside  keep the replaced data, and back it up (discarded.go)
//
// The service runs until the switch. The keeper calls the methods below in their order, and the [Guard] switches
// before the last. A database elsewhere takes the same steps as tasks (external.go), and a drill takes the first three.

package data

import (
	"context"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Restores takes the steps of restores and moves. It is safe for concurrent use.
type Restores struct{ *repositories }

// Check checks a restore or a move as far as possible without stopping the service. For a restore, it returns the
// snapshot to use. For a move it returns none, because that snapshot is taken later.
func (r Restores) Check(ctx context.Context, o wire.Rollout) (model.Snapshot, error) {
	if err := volumes.CheckSwap(r.Folder); err != nil {
		return model.Snapshot{}, err
	}
	if earlier := r.earlier(o); earlier != nil {
		return earlier.Snapshot, nil
	}
	defer r.Slot.Preempt(ctx, "a restore")()
	return r.choose(ctx, o)
}

// Fill downloads the snapshot that Check has chosen, and fills and verifies the data if the rollout allows that.
// `running` is the revision that runs on the present volumes, or nil. The output of a load goes to `last`.
func (r Restores) Fill(
	ctx context.Context, o wire.Rollout, chosen model.Snapshot, running *model.Revision, last *output.Tail,
) (*Replacement, error) {
	defer r.Slot.Preempt(ctx, "a restore")()
	defer r.log.expectSwap(ctx, o.ID)
	if earlier := r.earlier(o); earlier != nil {
		return r.takeOver(ctx, o, *earlier)
	}
	for {
		p, err := r.fillChosen(ctx, o, chosen, running, last)
		if err == nil {
			return p, nil
		}
		next, ok := r.fallBack(ctx, o, err)
		if !ok {
			return nil, next.explain(err)
		}
		chosen = next.snapshot()
	}
}

func (r Restores) fillChosen(
	ctx context.Context, o wire.Rollout, chosen model.Snapshot, running *model.Revision, last *output.Tail,
) (*Replacement, error) {
	p := &Replacement{rollout: o.ID}
	p.warn(r.choiceOf(o.ID).warning)
	err := r.fetchInto(ctx, o, chosen, p)
	if err != nil {
		return nil, err
	}
	if !model.IsMoment(p.Snapshot.ID) {
		p.databases = r.learnDatabases(ctx, o)
	}
	if err := r.planCarry(ctx, o, p); err != nil {
		return nil, err
	}
	if o.Restore.LoadsAhead && p.filler.needsServer() {
		if err := r.fillAhead(ctx, o, p, running, last); err != nil {
			return nil, err
		}
	}
	if !p.filled {
		if p.server, err = r.readServer(ctx, o, p.Snapshot, running); err != nil {
			return nil, err
		}
	}
	r.last.Store(p)
	return new(*p), nil
}

// Finish completes a restore in the service that has just started on the switched volumes, with its port closed.
// It returns what the user must know about the data, or "". The output of a load goes to `last`.
func (r Restores) Finish(
	ctx context.Context, rev model.Revision, p Replacement, last *output.Tail,
) (warning string, err error) {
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
	return p.Warning(), nil
}
