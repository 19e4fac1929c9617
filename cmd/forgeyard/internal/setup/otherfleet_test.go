// This file tests which existing fleet folders and machines `forgeyard init` accepts when it is run again.

package setup

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInitRefusesAServerInstalledUnderAnotherNameOrFleet(t *testing.T) {
	f, empty := writeFolder(t, "daemons: [server]\n", true), t.TempDir()
	installed := f.HostFiles().Owner("server")
	for _, c := range []struct{ dir, name, owner, refusal string }{
		{empty, "server", "", ""},
		{f.Dir, "server", "", ""},
		{f.Dir, "server", installed, ""},
		{f.Dir, "shop", installed, "installed as server, and not as shop"},
		{f.Dir, "shop", "", "the folder of the fleet on server"},
		{f.Dir, "server", "server of cluster OTHER", "not a daemon of the fleet in the folder"},
		{empty, "server", installed, "not a daemon of the fleet in the folder"},
	} {
		if err := CheckServerFolder(c.dir, c.name, c.owner); c.refusal == "" {
			require.NoError(t, err, c)
		} else {
			require.ErrorContains(t, err, c.refusal, c)
		}
	}
	require.NoError(t, f.Tickets().Refound())
	require.NoError(t, Move(f, "server", "shop"))
	require.NoError(t, CheckServerFolder(f.Dir, "shop", installed), "the advised move makes the new name the right one")
}
