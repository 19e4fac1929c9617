// This file follows the advice for a server behind NAT.

package installer

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAdvisedCommandCreatesAndReplacesTheAddressWithoutInstall(t *testing.T) {
	file := filepath.Join(t.TempDir(), "forgeyard", "public-address")
	for _, addresses := range []string{"203.0.113.5", "203.0.113.6 2001:db8::6"} {
		command := writeCommand(file, addresses)
		require.NotContains(t, command, "/dev/stdin")
		out, err := exec.Command("sh", "-c", "umask 077; "+strings.TrimPrefix(command, "sudo ")).CombinedOutput()
		require.NoError(t, err, "%s", out)
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		require.Equal(t, addresses+"\n", string(text))
	}
	info, err := os.Stat(file)
	require.NoError(t, err)
	require.EqualValues(t, 0o644, info.Mode().Perm())
}
