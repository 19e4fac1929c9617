// This file tests how much of a backup's output is printed.

package servicecmd

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestBackupPrintsItsWarningsAndLittleElse(t *testing.T) {
	c := model.Command{ID: "ID", Environment: "db/production", State: model.CommandSucceeded}
	c.Log = model.LogWarning + "closed is left out\n" + strings.Repeat("Files: 1 new\n", 100)
	require.Equal(t, "warning: closed is left out\n", backupExcerpt(c))

	c.State = model.CommandFailed
	c.Log += strings.Repeat("public.orders, ", 2000) + "\nHINT: raise the limit\n"
	excerpt := backupExcerpt(c)
	require.Less(t, len(excerpt), 1000)
	for _, want := range []string{"is left out", "raise the limit", "forgeyard env tasks db/production --log ID"} {
		require.Contains(t, excerpt, want)
	}
}
