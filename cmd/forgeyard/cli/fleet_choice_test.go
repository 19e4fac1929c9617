// This file tests which fleet a command talks to when the user has two fleets configured.

package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// writeFleet writes the folder of a fleet that is not installed, and returns the variables in the folder's "env" file.
func writeFleet(t *testing.T, dir, host string) []string {
	ca, err := pki.NewAuthority(filepath.Join(dir, "pki"), pki.AuthorityOptions{})
	require.NoError(t, err)
	_, err = setup.Database{Admin: "postgres://127.0.0.1:1", Name: "shop"}.SQL(dir)
	require.NoError(t, err)
	_, err = setup.Init{Fleet: setup.Fleet{Dir: dir, Hosts: []string{host}}, Name: "shop", Binary: os.DevNull}.WriteFiles(ca, true)
	require.NoError(t, err)
	return []string{"FORGEYARD_ENDPOINTS=https://" + host + ":7480", "FORGEYARD_CA=" + dir + "/admin/ca.crt"}
}

func TestFleetCommandsFailIfDirAndEnvVarsNameDifferentFleets(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	t.Setenv("PATH", home) // Take ssh and sh off the PATH, so that no machine is contacted even if a command is wrongly accepted.
	production, staging := filepath.Join(home, "production"), filepath.Join(home, "my work", "fleet")
	writeFleet(t, production, "127.250.0.1")
	variables := writeFleet(t, staging, "127.250.0.2")
	_, err := (&shell.App{IO: shell.IO{Environ: []string{"HOME=" + home}}}).RememberFleet(production)
	require.NoError(t, err)
	run := func(line string) *screen {
		return invoke(t, nil, func(s *screen) { s.Environ = append(variables, "HOME="+home) }, strings.Fields(line)...)
	}
	refuses := func(lines ...string) {
		for _, line := range lines {
			s := run(line)
			require.Equal(t, shell.ExitRefused, s.code, line)
			for _, want := range []string{"FY-CLI-008", "127.250.0.1", "127.250.0.2", "'" + staging + "'"} {
				require.Contains(t, s.err.String(), want, line)
			}
		}
	}
	refuses("fleet reboot --yes", "fleet remove --all --yes", "fleet apply", "fleet renew", "fleet add agent 127.250.0.3",
		"fleet move 127.250.0.1=127.250.0.3", "fleet upgrade binary", "fleet backup --off")
	require.Contains(t, run("fleet plan typo").err.String(), "it has 127.250.0.2")
	require.Regexp(t, `(?s)it has 127.250.0.1.*forgeyard fleet add --dir production`, run("fleet apply typo --dir production").err.String())
	require.Equal(t, shell.ExitUsage, run("fleet remove --all --yes --dir=").code)
	require.Contains(t, run("init --name staging --daemon 127.250.0.3 --out production").err.String(), "the fleet shop, and not of staging")

	variables = nil
	require.Contains(t, run("fleet apply typo").err.String(), "forgeyard fleet add\n")
	t.Chdir(filepath.Dir(staging))
	refuses("fleet remove --all --yes", "env stop shop/production --yes", "token revoke ci", "cluster activate --yes", "gc run")
	named := fleet{}.serve(t)
	require.Contains(t, run("token revoke ci --endpoint "+named).err.String(), "no such path", "the named daemon has answered")
}

func TestOldShellVariablesStillSelectTheFleetAfterAnAddressChange(t *testing.T) {
	dir := t.TempDir()
	variables := writeFleet(t, dir, "127.250.0.1")
	folder, err := setup.Open(dir)
	require.NoError(t, err)
	require.NoError(t, folder.Tickets().Refound())
	require.NoError(t, setup.Move(folder, "127.250.0.1", "127.250.0.2"))
	_, err = setup.Open(dir)
	require.NoError(t, err)
	s := invoke(t, nil, func(s *screen) { s.Environ = variables }, "fleet", "apply", "typo")
	require.Contains(t, s.err.String(), "it has 127.250.0.2")
}

func TestConfirmationPromptPrintsEachConsequenceOnItsOwnLine(t *testing.T) {
	for _, yes := range []bool{true, false} {
		var shown strings.Builder
		f := fleetApp{app: &app{&shell.App{IO: shell.IO{In: strings.NewReader("y\n"), Err: &shown, InTTY: true, OutTTY: true}}}}
		require.NoError(t, f.confirm(t.Context(), yes, "stops the daemon\nstops the shop", "Reboot?"))
		require.Contains(t, shown.String(), "stops the daemon\nstops the shop\n")
	}
}

func TestPKICommandsRefuseToActOnAFleetOfAnotherCA(t *testing.T) {
	t.Chdir(t.TempDir())
	other := []string{fleet{"GET /v1/cluster/status": map[string]string{"cluster_id": cluster.NewClusterID().String()}}.serve(t)}
	for _, line := range []string{"pki init", "pki issue admin lost", "pki rotate start"} {
		require.Zero(t, invoke(t, other, nil, strings.Fields(line)...).code, line)
	}
	for _, line := range []string{"pki revoke admin lost --yes", "pki revoke pki/lost/admin.crt --yes", "pki rotate switch", "pki rotate finish --yes"} {
		require.Contains(t, invoke(t, other, nil, strings.Fields(line)...).err.String(), "but this command calls cluster", line)
	}
}
