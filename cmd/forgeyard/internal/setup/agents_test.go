// This file tests which files each agent's host gets, and the errors for an unreadable fleet.yaml.

package setup

import (
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAgentMachineReceivesOnlyItsOwnSecrets(t *testing.T) {
	f := Fleet{Dir: t.TempDir(), Agents: []string{"plain", "trusted", "team"}, agentFlags: map[string][]string{
		"trusted": {"--secrets-dir", "/etc/forgeyard-agent/secrets/"}, "team": {"--secrets-dir=/etc/forgeyard-agent/team", "--containers-only"},
	}}
	for host, want := range map[string][]string{"plain": {"proxy.crt"}, "trusted": {"proxy.crt", "secrets/TOKEN"}, "team": {"proxy.crt", "team/KEY"}} {
		files := map[string][]byte{"proxy.crt": nil, "secrets/TOKEN": nil, "team/KEY": nil}
		f.HostFiles().withholdSecrets(host, files)
		require.Equal(t, want, slices.Sorted(maps.Keys(files)), host)

		script := string(render("install.sh", f.HostFiles().page(host)))
		require.Equal(t, host == "team", strings.Contains(script, "enable-linger"), host)
		out, err := exec.Command("sh", "-nc", script).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
}

func TestFleetYAMLReadErrorNamesTheCause(t *testing.T) {
	f := Fleet{Dir: t.TempDir()}
	read := func(text string) error {
		require.NoError(t, os.WriteFile(descriptionFile(f.Dir), []byte(text), 0o600))
		return f.readDescription()
	}
	require.ErrorContains(t, read("daemons: []\nagent_flags:\n\tall: []\n"), "fleet.yaml:3")
	require.ErrorContains(t, read("daemons:\u00a0[]\nagents: []\n"), "no-break space")
	require.ErrorContains(t, read("daemons:\u00a0[]\n"), "no-break space")
	require.ErrorContains(t, read("```yaml\ndaemons: []\n```\n"), "remove the ``` lines")
	require.NoError(t, read("# ours\n%YAML 1.2\n---\ndaemons: [a]\n"))
}
