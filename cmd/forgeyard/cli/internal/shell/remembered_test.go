// This file tests when commands use the remembered fleet.

package shell

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestExplicitSettingsOverrideTheRememberedFleet(t *testing.T) {
	if onInstalledHost() {
		t.Skip("the daemon on this machine takes precedence")
	}
	home, dir := t.TempDir(), t.TempDir()
	with := func(variables ...string) *App { return &App{IO: IO{Environ: append(variables, "HOME="+home)}} }
	require.NoError(t, os.WriteFile(filepath.Join(dir, "env"), []byte("# comment\nexport FORGEYARD_ENDPOINTS='https://a:7480,https://b:7480'\n"), 0o600))
	_, err := with().RememberFleet(dir)
	require.NoError(t, err)

	remembered, ca := []string{"https://a:7480", "https://b:7480"}, dir+"/admin/ca.crt"
	for variable, want := range map[string]struct {
		endpoints []string
		credentials
	}{
		"OTHER=1":                       {remembered, credentials{ca: ca, cert: dir + "/admin/admin.crt", certKey: dir + "/admin/admin.key"}},
		"FORGEYARD_TOKEN=abc":           {remembered, credentials{ca: ca}},
		"FORGEYARD_ENDPOINTS=https://c": {[]string{"https://c"}, credentials{}},
	} {
		got, err := with(variable).credentialsToUse()
		require.NoError(t, err)
		require.Equal(t, want.credentials, got, variable)
		require.Equal(t, want.endpoints, with(variable).EndpointNames(), variable)
	}

	require.NoError(t, os.RemoveAll(dir))
	_, err = with().Client(t.Context())
	require.ErrorContains(t, err, "the remembered fleet's folder cannot be read")
	require.NoError(t, with().ForgetFleet("/another"))
	require.Equal(t, dir, with().RememberedFleet())
	require.NoError(t, with().ForgetFleet(dir))
	require.Empty(t, with().RememberedFleet())
}
