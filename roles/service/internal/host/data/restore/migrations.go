// This file finds out which migrations a moment contains.

package restore

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// addMigrations gives a replayed moment its marks. The notes are those of its replay.
func (r *Restores) addMigrations(
	ctx context.Context, o wire.Rollout, settings wire.Repository, p *Replacement, notes []string,
) error {
	known, err := r.Daemon.Migrations(ctx, r.Folder.Environment(), o.ID, p.choice.Snapshot.Time)
	if err != nil {
		return fmt.Errorf("the migrations of that moment cannot be fetched: %w", err)
	}
	isRecovered := (settings.Restored || settings.Last.ID == "") && o.Restore.Target() == restorepoint.Newest()
	p.Snapshot.Migrations = migrationsOf(known, isRecovered, p.choice.Stored, notes)
	return nil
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
