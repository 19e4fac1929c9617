// This file maintains history.json, which lists the backup snapshots that the host's volumes descend from. The
// host keeps this record itself, because the fleet's database forgets recent snapshots when it is restored.

package data

import (
	"context"
	"encoding/json"
	"io"
	"os"
	"sync"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// history is the content of history.json, which is a stored format.
type history struct {
	Taken    restic.Origin `json:"taken,omitzero"`
	Restored restic.Origin `json:"restored,omitzero"`
	// Rollout is the rollout that downloaded the backup in the field Restored. That field is valid only if this rollout went live.
	Rollout string `json:"rollout,omitempty"`
}

// historyFile serializes changes to history.json. It is safe for concurrent use.
type historyFile struct{ mu sync.Mutex }

// update applies a change to the file that holds the volumes' backup history. A missing or damaged file
// is treated as empty. The worst consequence is a false report that the backup history has diverged.
func (f *historyFile) update(dir folder.Folder, change func(*history)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var h history
	if text, err := os.ReadFile(dir.History()); err != nil || json.Unmarshal(text, &h) != nil {
		h = history{}
	}
	change(&h)
	text, _ := json.Marshal(h) // Marshal cannot fail for strings and numbers
	return atomicfile.WriteOwned(dir.History(), text)
}

// continueHistory returns the restic.Origin to record in the host's next backup snapshots. The Origin says which backup history they belong to.
func (r *repositories) continueHistory(ctx context.Context, settings wire.Repository, rev model.Revision) (origin restic.Origin, err error) {
	past := restic.Past{Recorded: settings.Recorded, Restored: settings.Loaded}
	lacksBranchPoint := past.Recorded.Fleet == "" && settings.Last.ID != "" && settings.Origin.Begins(past.Recorded)
	resumesElsewhere := rev.External != nil && past.Restored.Fleet == "" && settings.Origin.Begins(past.Recorded)
	var listing restic.Listing
	if lacksBranchPoint || resumesElsewhere || settings.Overrule {
		err := r.use(settings, rev, model.BackupTask, io.Discard, func(repository restic.Repository) (err error) {
			listing, err = repository.List(ctx)
			return err
		})
		if err != nil {
			return origin, err
		}
	}
	// The last snapshot was taken by a Forgeyard version before 0.8.0, so read its origin from the restic repository.
	if last, found := listing.Find(settings.Last.ID); found && lacksBranchPoint {
		past.Recorded = last.Origin
	}
	// A database elsewhere that was not restored has survived, so it descends from its newest dump.
	if resumesElsewhere {
		past.Restored = r.newestOrigin(listing, settings)
	}
	record, _ := (&recordFile{folder: r.Folder}).load() // The error is ignored here, because the Guard reports an unreadable record.
	err = r.history.update(r.Folder, func(h *history) {
		past.Taken = h.Taken
		if h.Rollout == record.Rollout && past.Restored.Fleet == "" {
			past.Restored = h.Restored
		}
		origin = settings.Origin.Continue(past)
		if settings.Overrule {
			origin.Overrules = origin.Overrules.With(listing.ForkOf(origin).Heads...)
		}
		h.Taken = origin
	})
	if err != nil { // Only log the error, because a full disk must not prevent a backup or a move to another host.
		r.Logger.Warn("cannot record the history of the backups", "err", err)
	}
	return origin, nil
}

// newestOrigin returns the end of the history that a restore would choose. It returns the zero origin if there is no
// such history, or if a person must choose among several.
func (r *repositories) newestOrigin(listing restic.Listing, settings wire.Repository) restic.Origin {
	newest, err := chooseSnapshot(listing, "", settings)
	if err != nil {
		r.Logger.Info("the backups continue only from the last one that the fleet has recorded", "reason", err)
		return restic.Origin{}
	}
	return listing.Head(newest.Origin)
}

// beginsHistory reports whether a restore from a repository decides where the environment's next history begins.
func (r *repositories) beginsHistory(settings wire.Repository) bool {
	return settings.Of == r.Folder.Environment() && settings.Origin.Begins(settings.Recorded)
}

// recordRestore records which backup a rollout restores, so that later backups can be traced back to it. It
// does nothing unless the next backup will start a new backup history, that is, a new sequence of backups.
func (r *repositories) recordRestore(ctx context.Context, repository restic.Repository, settings wire.Repository, rollout, snapshot string) error {
	if !r.beginsHistory(settings) {
		return nil
	}
	if m := r.choiceOf(rollout).moment; m != nil {
		return r.history.update(r.Folder, func(h *history) { h.Restored, h.Rollout = m.origin, rollout })
	}
	listing, err := repository.List(ctx)
	if err != nil {
		return err
	}
	s, _ := listing.Find(snapshot) // A missing snapshot is ignored here, because the download reports it.
	return r.history.update(r.Folder, func(h *history) { h.Restored, h.Rollout = s.Origin, rollout })
}
