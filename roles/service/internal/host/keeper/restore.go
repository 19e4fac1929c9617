// The new home's part in a restore or a move: fetching the snapshot, swapping the volumes, and loading a dump.

package keeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// swapAction is what the host must do next about the volumes of a restore.
type swapAction int

const (
	swapNothing swapAction = iota
	swapHalt               // nothing may run
	swapBegin              // put the fetched volumes in place
	swapTry                // only the candidate runs, with its port closed
	swapKeep
	swapUndo
)

// swapFacts decide the next swapAction. The first three are ids of rollouts, or "".
type swapFacts struct {
	pending string // whose volumes are in place, and may yet be taken back
	wanted  string // whose candidate is to run on restored volumes
	won     string // the last restore or move that went live
	// undecided says that the host has committed to the pending rollout and has not heard how it ended. The old volumes must
	// not serve then, because their writes would be set aside if it went live.
	undecided bool
	idle      bool // no process uses the volumes
}

func (f swapFacts) next() swapAction {
	switch {
	case f.pending == "" && f.wanted == "":
		return swapNothing
	case f.pending != "" && f.pending == f.won:
		return swapKeep
	case f.pending == f.wanted:
		return swapTry
	case !f.idle, f.pending != "" && f.undecided:
		return swapHalt
	case f.pending != "":
		return swapUndo
	}
	return swapBegin
}

// swap replaces the volumes for a rollout, and keeps or undoes that when the rollout ends.
type swap struct {
	machine  restic.Machine
	folder   folder.Folder
	loop     *eventloop.Loop
	rollout  *rollout
	decision *decision
	home     *home

	pending string
	damaged error // of the journal; nothing runs until a person has looked
	action  swapAction
	problem string
	swept   string // the rollout after which the fetched files were last deleted
}

func (s *swap) load() {
	s.pending, s.damaged = volumes.Pending(s.folder)
}

// advance takes the next step. ordered says that an order has come since the keeper's start.
func (s *swap) advance(ordered, idle bool) {
	if s.damaged != nil {
		s.action, s.problem = swapHalt, s.damaged.Error()
		return
	}
	p := s.rollout.progress
	facts := swapFacts{
		pending: s.pending, won: s.home.record.Rollout, idle: idle,
		undecided: p.ID == s.pending && p.Step == model.Committed && (!p.Ended || !ordered),
	}
	if s.rollout.applying() && s.rollout.ordered.Restore != nil {
		facts.wanted = p.ID
		s.rollout.noteSwitch()
	}
	var err error
	s.action, s.problem = facts.next(), ""
	switch s.action {
	case swapBegin:
		s.pending = facts.wanted
		if err := volumes.Swap(s.folder, s.pending); err != nil {
			s.rollout.failBlamelessly(fmt.Sprintf("the volumes cannot be swapped: %v", err))
		}
	case swapKeep:
		if err = s.home.save(); err == nil {
			s.decision.setBase(nil) // it belongs to the old volumes
			err = volumes.Keep(s.folder, s.pending)
		}
	case swapUndo:
		err = volumes.Undo(s.folder)
	default:
		return
	}
	if err != nil {
		s.action, s.problem = swapHalt, fmt.Sprintf("the restore cannot be finished or taken back: %v", err)
		s.loop.WakeAt(time.Now().Add(time.Second))
		return
	}
	if s.action != swapBegin {
		s.pending, s.action = "", swapNothing
	}
	s.loop.Again()
}

// halts reports whether nothing may run.
func (s *swap) halts() bool { return s.action != swapNothing && s.action != swapTry }

// sweep deletes the unused snapshot files that earlier rollouts have fetched. No job may be running.
func (s *swap) sweep() {
	active := s.pending
	if r := s.rollout.active(); r != nil {
		active = r.ID
	}
	last := s.rollout.progress.ID + " " + active
	if s.swept == last {
		return
	}
	s.swept = last
	for _, path := range volumes.Leftovers(s.folder, active) {
		eventloop.Start(s.loop, func(ctx context.Context) error {
			err := s.machine.RemoveRestored(ctx, path)
			if err != nil {
				s.rollout.log.Warn("cannot delete the files of a failed restore", "err", err)
			}
			return err
		})
	}
}

// chooseSnapshot returns the snapshot of a list, which is newest first, that an id or the beginning of one names.
func chooseSnapshot(list []model.Snapshot, id string, repository wire.Repository, rev model.Revision) (model.Snapshot, error) {
	s := rev.Service
	i := slices.IndexFunc(list, func(s model.Snapshot) bool { return id == "" || strings.HasPrefix(id, s.ID) })
	switch {
	case i < 0 && id == "":
		return model.Snapshot{}, fmt.Errorf("the repository %s has no complete snapshot of %s", repository.Repository, repository.Of)
	case i < 0:
		return model.Snapshot{}, fmt.Errorf("%s is not a complete snapshot of %s; list them with: forgeyard env backup %[2]s --list", id, repository.Of)
	case list[i].Dump && len(s.Backup.Load) == 0:
		return model.Snapshot{}, fmt.Errorf("the snapshot %s is a dump, and this version's service.yaml has no backup.load; restore it with --version %s",
			list[i].ID, list[i].Version)
	case !list[i].Dump && len(s.Backup.Load) > 0 && list[i].Version != rev.Version && id == "":
		return model.Snapshot{}, fmt.Errorf("the newest snapshot, %s, is not a dump: it holds the files of version %s, which %s may not read; "+
			"add --version %[2]s, or name the snapshot to restore it anyway", list[i].ID, list[i].Version, rev.Version)
	}
	return list[i], nil
}

// stageRestore stages the candidate, and checks all else that can be checked while the old volumes still serve.
func (s *steps) stageRestore(o wire.Rollout, stage work) work {
	return func(ctx context.Context) result {
		r, rev := stage(ctx), o.Candidate.Revision
		if r.err == nil {
			r.err = volumes.CheckSwap(s.runner.Folder)
		}
		if r.err == nil {
			r.err = s.repositories.ofRollout(ctx, o.ID, rev, func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
				list, err := repository.List(ctx)
				if err == nil && !o.Restore.Move {
					r.snapshot, err = chooseSnapshot(list, o.Restore.Snapshot, settings, rev)
				}
				return err
			})
		}
		r.blameless = true
		return r
	}
}

// fetch writes the snapshot's files beside the volumes that serve. chosen is what stageRestore has found.
func (s *steps) fetch(o wire.Rollout, chosen model.Snapshot) work {
	rev, dir := o.Candidate.Revision, s.runner.Folder.Restoring(o.ID)
	needed := rev.Service.Backup.Volumes
	if o.Restore.Move {
		chosen = model.Snapshot{ID: o.Restore.Snapshot, Version: rev.Version}
	}
	if o.Restore.Move || len(needed) == 0 || !chosen.Dump && len(rev.Service.Backup.Load) > 0 {
		needed = rev.Service.VolumeNames()
	}
	return func(ctx context.Context) result {
		err := s.repositories.ofRollout(ctx, o.ID, rev, func(ctx context.Context, repository restic.Repository, _ wire.Repository) error {
			if err := errors.Join(s.repositories.machine.RemoveRestored(ctx, dir), os.MkdirAll(s.runner.Folder.Restoring(), 0o700)); err != nil {
				return err
			}
			return repository.Restore(ctx, chosen.ID, dir)
		})
		var fetched []string
		if err == nil {
			fetched, err = volumes.CheckFetched(dir)
		}
		if i := slices.IndexFunc(needed, func(name string) bool { return !slices.Contains(fetched, name) }); err == nil && i >= 0 {
			err = fmt.Errorf("the snapshot %s has no volume %s, so the service would start on an empty one; restore it with --version %s",
				chosen.ID, needed[i], cmp.Or(chosen.Version, "VERSION"))
		}
		return result{err: err, snapshot: chosen, blameless: true}
	}
}

// load reads a dump into the candidate, whose port is still closed. The coordinator limits its time.
func (s *steps) load(rev model.Revision) work {
	return func(ctx context.Context) result {
		var last output.Tail
		err := s.runner.RunToEnd(ctx, rev, process.Load, rev.Service.Backup.Load, 24*time.Hour, &last)
		return result{err: err, log: last.Lines(), blameless: true}
	}
}
