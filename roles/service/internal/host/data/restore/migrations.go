// This file finds out which migrations a moment contains.

package restore

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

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
