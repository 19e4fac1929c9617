// This file maintains history.json, which lists the backup snapshots that the host's volumes descend from. The
// host keeps this record itself, because the fleet's database forgets recent snapshots when it is restored.

package repository

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// lineage is the content of history.json, which is a stored format.
type lineage struct {
	Taken    restorepoint.Origin `json:"taken,omitzero"`
	Restored restorepoint.Origin `json:"restored,omitzero"`
	// Rollout is the rollout that downloaded the backup in the field Restored. That field is valid only if this rollout went live.
	Rollout string `json:"rollout,omitempty"`
}

// lineageFile serializes changes to history.json. It is safe for concurrent use.
type lineageFile struct{ mu sync.Mutex }

// update applies a change to the file that holds the volumes' backup history. A missing or damaged file
// is treated as empty. The worst consequence is a false report that the backup history has diverged.
func (f *lineageFile) update(dir folder.Folder, change func(*lineage)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var h lineage
	if text, err := os.ReadFile(dir.History()); err != nil || json.Unmarshal(text, &h) != nil {
		h = lineage{}
	}
	change(&h)
	text, _ := json.Marshal(h) // Marshal cannot fail for strings and numbers
	return atomicfile.WriteOwned(dir.History(), text)
}

// ContinueLineage returns the restorepoint.Origin to record in the host's next backup snapshots. The Origin says which
// backup history they belong to.
func (o *Opener) ContinueLineage(
	ctx context.Context, settings wire.Repository, rev model.Revision,
) (origin restorepoint.Origin, err error) {
	past := restorepoint.Past{Recorded: settings.Recorded, Restored: settings.Loaded}
	lacksBranchPoint := past.Recorded.Fleet == "" && settings.Last.ID != "" && settings.Origin.Begins(past.Recorded)
	resumesElsewhere := rev.External != nil && past.Restored.Fleet == "" && settings.Origin.Begins(past.Recorded)
	var listing restic.Listing
	if lacksBranchPoint || resumesElsewhere || settings.Overrule {
		err := o.Use(settings, rev, model.BackupTask, io.Discard, func(repo restic.Repository) (err error) {
			listing, err = repo.List(ctx)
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
		past.Restored = o.NewestOrigin(listing, settings)
	}
	record, _ := ReadHome(o.Folder) // The error is ignored here, because the Guard reports an unreadable record.
	err = o.lineage.update(o.Folder, func(h *lineage) {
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
		o.Logger.Warn("cannot record the history of the backups", "err", err)
	}
	return origin, nil
}

// NewestOrigin returns the end of the history that a restore would choose. It returns the zero origin if there is no
// such history, or if a person must choose among several.
func (o *Opener) NewestOrigin(listing restic.Listing, settings wire.Repository) restorepoint.Origin {
	newest, err := restorepoint.Choose(listing.Catalogue(settings.Expectation()), restorepoint.LastBackup())
	if err != nil {
		o.Logger.Info("the backups continue only from the last one that the fleet has recorded", "reason", err)
	}
	return newest.Descent
}

// BeginsLineage reports whether a restore from a repository decides where the environment's next history begins.
func (o *Opener) BeginsLineage(settings wire.Repository) bool {
	return settings.Of == o.Folder.Environment() && settings.Origin.Begins(settings.Recorded)
}

// RecordRestore records from which place in the backups a rollout restores, so that later backups can be traced back
// to it. It does nothing unless the next backup begins a new lineage.
func (o *Opener) RecordRestore(settings wire.Repository, rollout string, from restorepoint.Origin) error {
	if !o.BeginsLineage(settings) {
		return nil
	}
	return o.lineage.update(o.Folder, func(l *lineage) { l.Restored, l.Rollout = from, rollout })
}

// ReadHome reads home.json, the host's record of the environment's home. A missing file gives a zero record.
func ReadHome(f folder.Folder) (record home.Record, err error) {
	text, err := os.ReadFile(f.Home())
	if errors.Is(err, fs.ErrNotExist) {
		return record, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &record)
	}
	return record, err
}
