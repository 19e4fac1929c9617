// This file holds the state of a restore between its steps.

package restore

import (
	"context"
	"os"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/sqlite"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Replacement is the data that waits beside the present volumes. It is kept only in memory, because it has passwords.
type Replacement struct {
	Snapshot model.Snapshot
	rollout  string
	choice   Choice
	source   string        // the id of the snapshot or of the exact moment; "" if the catalogue has neither
	replayed pglog.History // the history that the files have replayed, or zero
	filler   scratch.Filler
	filled   bool // whether a second server has been filled, and has got the passwords and the settings
	server   serverState
	warnings []string

	databases sqlite.List // the sound SQLite databases in the download
	carry     *carry      // nil if they keep nothing of the present data
	// discardsWAL is true if the WAL has all of the present data.
	discardsWAL   bool
	recordsSwitch bool // see wire.Restore
}

// Warning returns what the user must know about the data so far, or "".
func (p *Replacement) Warning() string { return strings.Join(p.warnings, "; ") }

// IsFilled reports whether a server has already run on these files. The Replacement may be nil.
func (p *Replacement) IsFilled() bool { return p != nil && p.filled }

// DiscardsWAL reports whether the WAL has all of the data that is replaced. The Replacement may be nil.
func (p *Replacement) DiscardsWAL() bool { return p != nil && p.discardsWAL }

// NeedsFinish reports whether Finish has anything to do. The Replacement may be nil.
func (p *Replacement) NeedsFinish() bool {
	if p == nil {
		return false
	}
	hasLastSteps := p.carry != nil || len(p.server.sequences) > 0 || p.recordsSwitch || p.replayed.System != ""
	return hasLastSteps || !p.filled && needsFill(p.filler, p.server.passwords)
}

func (p *Replacement) warn(text string) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		p.warnings = append(p.warnings, strings.TrimSpace(line))
	}
}

// earlier returns what the rollout that a restore names has prepared, if the host still has that.
func (r *Restores) earlier(o wire.Rollout) *Replacement {
	p := r.last.Load()
	if p == nil || p.rollout != o.Restore.Prepared {
		return nil
	}
	if _, err := os.Lstat(r.Folder.Restoring(p.rollout)); err != nil {
		return nil
	}
	return p
}

// takeOver gives a rollout the files that an earlier one has prepared.
func (r *Restores) takeOver(ctx context.Context, o wire.Rollout, p Replacement) (*Replacement, error) {
	record := func(_ context.Context, settings wire.Repository) error {
		return r.repositories.RecordRestore(settings, o.ID, p.choice.Descent)
	}
	if err := r.repositories.WithSettings(ctx, o.ID, record); err != nil {
		return nil, err
	}
	if err := r.planCarry(ctx, o, &p); err != nil {
		return nil, err
	}
	r.last.Store(nil)
	return &p, os.Rename(r.Folder.Restoring(p.rollout), r.Folder.Restoring(o.ID))
}
