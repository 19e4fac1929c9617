// This file finds what would keep restored applications from working: a firewall, and files older than their rows.

package restore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// checkFirewall stops a restore whose applications ufw would cut off. It looks again after the plan was confirmed,
// because the operator may have added the rules while the question waited.
func (r *Restore) checkFirewall(ctx context.Context) error {
	return refuseFirewall(r.fleet.Folder.MissingUfwRules(ctx))
}

func refuseFirewall(missing []string) error {
	if len(missing) == 0 {
		return nil
	}
	return errRestore.Because("ufw blocks this server's containers, so the applications could not start").
		Hinted("repeat the command after you have added the missing rules: %s", strings.Join(missing, " && "))
}

// olderFilesNotes names each application whose volumes were restored from an earlier moment than an environment that it
// uses. `taken` has the time of each restored snapshot.
func olderFilesNotes(environments []service.Environment, taken map[string]time.Time) (notes []string) {
	for _, e := range environments {
		files, restored := taken[e.Name]
		if !restored || e.Data == nil || len(e.Data.Volumes) == 0 {
			continue
		}
		for _, used := range slices.Compact(slices.Sorted(maps.Values(e.Settings.Uses))) {
			if gap := taken[used].Sub(files); gap >= time.Second {
				notes = append(notes, fmt.Sprintf("the files of %s are %s older than the data of %s, "+
					"so what was written there since %s may refer to files that are missing",
					e.Name, gap.Round(time.Second), used, files.UTC().Format("2006-01-02 15:04:05 UTC")))
			}
		}
	}
	return notes
}
