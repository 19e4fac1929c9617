// This file tests what docker_access changes in the units, and what a plan says about it.

package setup

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyListedAgentsGetDockerAccess(t *testing.T) {
	const hosts = "daemons: [d]\nagents: [a, b]\ntrusted_agents: [a]\ndeploy_hosts: [b]\n"
	for name, c := range map[string]struct {
		settings, host, notes string
		agent, trusted        bool // These say whether the systemd units of the ordinary agent and of the trusted agent should join the docker group.
	}{
		"by default":              {host: "a", notes: "^$"},
		"a flag grants nothing":   {settings: "agent_flags: {a-trusted: [--container-runtime, docker]}", host: "a", notes: "add a-trusted to docker_access"},
		"only the trusted agent":  {settings: "docker_access: [a-trusted]", host: "a", trusted: true, notes: "^docker_access lets forgeyard-trusted .* machine$"},
		"beside a trusted agent":  {settings: "docker_access: [a]", host: "a", agent: true, notes: "warning: .* the trusted agent's secrets"},
		"beside a deploy host":    {settings: "docker_access: [b]", host: "b", agent: true, notes: "warning: .* the services of this deploy host"},
		"a group granted by hand": {settings: "agent_flags: {all: [--container-runtime=docker]}", host: "b", notes: "warning: "},
	} {
		t.Run(name, func(t *testing.T) {
			f := Fleet{Dir: t.TempDir()}
			require.NoError(t, os.WriteFile(descriptionFile(f.Dir), []byte(hosts+c.settings), 0o600))
			require.NoError(t, f.readDescription())
			require.Regexp(t, c.notes, strings.Join(f.HostFiles().DockerNotes(c.host), " | "))
			p := f.HostFiles().page(c.host)
			for unit, access := range map[string]bool{string(render(string(AgentUnit), p)): c.agent, string(f.HostFiles().trustedUnit(p)): c.trusted} {
				require.Equal(t, access, strings.Contains(unit, "\nSupplementaryGroups=docker\n"), unit)
				require.Contains(t, unit, "After=network-online.target docker.service")
			}
			require.Contains(t, string(render("install.sh", p)), "subordinate forgeyard-agent")
		})
	}

	f := Fleet{Dir: t.TempDir()}
	require.NoError(t, os.WriteFile(descriptionFile(f.Dir), []byte(hosts+"docker_access: [b-trusted]"), 0o600))
	require.ErrorContains(t, f.readDescription(), `docker_access names "b-trusted"`)
}
