// This file tests how an upgraded keeper recovers the secrets of the processes that it inherits.
// Keepers before Forgeyard 0.6.0 did not pass those secrets on.

package machine

import (
	"bufio"
	"crypto/rand"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
)

func TestKeeperReadsSecretsFromAnOlderKeepersProcesses(t *testing.T) {
	mark := "FORGEYARD_PROCESS=" + rand.Text()
	cmd := exec.Command("/bin/sh", "-c", `PASSWORD=changed-by-the-script /bin/sh -c 'echo started; read line'; true`)
	cmd.Env = []string{"PASSWORD=first=password", "OTHER=no secret", mark}
	input, err := cmd.StdinPipe()
	require.NoError(t, err)
	output, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	defer func() { require.NoError(t, input.Close()); require.NoError(t, cmd.Wait()) }()
	require.True(t, bufio.NewScanner(output).Scan())

	m := &Machine{containers: containers{dir: t.TempDir()}, running: running{inherited: map[string]*supervised{
		"plain":     {identity: identity{PID: os.Getpid(), Mark: mark}},
		"container": {identity: identity{Container: "forgeyard-1"}},
	}}}
	require.NoError(t, os.MkdirAll(m.containers.folder("forgeyard-1"), 0o700))
	contained := `{"argv":["postgres"],"env":["OTHER=no secret","PASSWORD=first=password"],"signal_main":false}`
	require.NoError(t, os.WriteFile(m.containers.folder("forgeyard-1", supervisor.ContainedFile), []byte(contained), 0o600))
	for key := range m.running.inherited {
		values, found := m.InheritedSecrets(key, []string{"PASSWORD", "ABSENT"})
		require.True(t, found, key)
		require.Equal(t, map[string]string{"PASSWORD": "first=password"}, values, key)
	}
}
