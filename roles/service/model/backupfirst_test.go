// This file tests the entries of the setting rollout.backup_first.

package model

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackupFirstSettingAcceptsEnvironmentsAndTasks(t *testing.T) {
	policy := Policy{BackupFirst: &[]string{"db/production", "shop/production:dump"}}
	require.NoError(t, policy.validate())
	require.Equal(t, []MigrationBackup{{Environment: "db/production", Task: BackupTask}, {Environment: "shop/production", Task: "dump"}}, policy.Backups())

	for _, c := range []struct {
		entries []string
		want    string
	}{
		{slices.Repeat([]string{"db/production"}, maxBackupsFirst+1), "1 to 8"},
		{[]string{"db"}, "neither an environment"},
		{[]string{"db/production:"}, "neither an environment"},
		{[]string{"db/production:" + BackupAcceptTask}, "neither an environment"},
		{[]string{"db/production", "db/production:" + BackupTask}, "listed twice"},
	} {
		require.ErrorContains(t, Policy{BackupFirst: &c.entries}.validate(), c.want, c.entries)
	}
}
