// This file tests doctor's notes about backups that may not restore.

package judge

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDoctorNotesADumpTaskThatKeepsOneDumpForEachHour(t *testing.T) {
	for script, noted := range map[string]bool{
		"pg_dump -Fc -Z0 && restic forget --keep-hourly 24 --keep-daily 30 --prune":  true,
		"pg_dump -Fc -Z0\nrestic forget --keep-hourly 48 --prune || exit":            true,
		"pg_dump -Fc -Z0\nrestic forget --keep-hourly 24 --keep-within 7d":           false,
		"pg_dump -Fc -Z0\nrestic forget --host shop --keep-within 7d --keep-last 10": false,
		"pg_dump -Fc -f /backups/db.dump":                                            false,
	} {
		p := healthy()
		p.Live.Revision.Service.Tasks = map[string]model.Task{"dump": {Run: []string{"/bin/sh", "-c", script}}}
		found := Unproven(p.Snapshot)
		require.Equal(t, noted, len(found) == 1, script)
		if noted {
			require.Equal(t, CodeOutdatedDump, found[0].Code)
			require.Contains(t, found[0].Fix, ": forgeyard fleet adopt patroni")
		}
	}
}
