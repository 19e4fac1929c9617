// This file tests forgeyard connect against two fleets that each know one token.

package cli

import (
	"bytes"
	"encoding/pem"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// fleetWithToken starts a fake fleet with one environment. It returns the fleet's address and the path of its CA certificate.
func fleetWithToken(t *testing.T, token, environment string) (address, authority string) {
	id := cluster.NewClusterID()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer "+token:
			access.WriteError(w, &access.Fault{Status: http.StatusUnauthorized, Code: "FY-AUTH-010", Message: "got " + r.Header.Get("Authorization")})
		case r.URL.Path == "/v1/environments":
			access.WriteJSON(w, http.StatusOK, model.EnvironmentList{Environments: []model.Environment{{Name: environment}}})
		default:
			access.WriteJSON(w, http.StatusOK, map[string]string{"cluster_id": id.String()})
		}
	}))
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelError)
	server.StartTLS()
	t.Cleanup(server.Close)
	authority = filepath.Join(t.TempDir(), "api-ca.crt")
	require.NoError(t, os.WriteFile(authority, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	return server.URL, authority
}

func TestConnectSavesSettingsOnlyAfterASuccessfulConnection(t *testing.T) {
	home := t.TempDir()
	var variables []string
	run := func(input string, args ...string) (int, string) {
		var out bytes.Buffer
		code := Run(t.Context(), IO{In: strings.NewReader(input), Out: &out, Err: &out, Environ: append(variables, "HOME="+home)}, Deps{}, args)
		return code, out.String()
	}
	succeeds := func(want, input string, args ...string) {
		t.Helper()
		code, out := run(input, args...)
		require.Zero(t, code, out)
		require.Contains(t, out, want)
	}
	fails := func(want, input string, args ...string) {
		t.Helper()
		code, out := run(input, args...)
		require.NotZero(t, code, out)
		require.Contains(t, out, want)
	}
	shop, shopAuthority := fleetWithToken(t, "first", "shop/production")
	blog, blogAuthority := fleetWithToken(t, "second", "blog/production")

	fails("no token was given", "", "connect", shop, "--ca", shopAuthority)
	fails("certificate", "first", "connect", shop)
	require.NoDirExists(t, filepath.Join(home, ".config"))
	succeeds("connected to "+shop, "\ufefffirst\r\n", "connect", shop+"/console/environments?x=y", "--ca", shopAuthority)
	require.NoError(t, os.Remove(shopAuthority))
	succeeds("shop/production", "", "env", "list", "-o", "name")
	fails("needs the folder", "", "fleet", "remove", "--all", "--yes")

	t.Log("a failed attempt changes nothing, and a token goes only to its own fleet")
	variables = []string{"FORGEYARD_TOKEN=first"}
	fails("got Bearer wrong", "wrong", "connect", blog, "--ca", blogAuthority)
	variables = nil
	succeeds("shop/production", "", "env", "list", "-o", "name")
	fails("got \n", "", "env", "list", "--endpoint", blog, "--ca", blogAuthority)

	variables = []string{"FORGEYARD_ENDPOINTS=" + shop}
	succeeds("unset FORGEYARD_ENDPOINTS", "second", "connect", blog, "--ca", blogAuthority)
	variables = nil
	succeeds("blog/production", "", "env", "list", "-o", "name")
	succeeds("token revoke", "", "logout")
	fails("FY-AUTH-010", "", "env", "list")
}

func TestConnectNormalizesAddressesAndRefusesBadOnes(t *testing.T) {
	for given, want := range map[string]string{
		" Server.Example.org ":                         "https://server.example.org",
		"server.example.org:7480":                      "https://server.example.org:7480",
		"https://server.example.org/console/signin?x=": "https://server.example.org",
		"http://127.0.0.1:7480":                        "http://127.0.0.1:7480",
		"http://server.example.org":                    "",
		"https://user:secret@server.example.org":       "",
		"fys_01ABCDEF":                                 "",
		"unix:///admin.sock":                           "",
		"":                                             "",
	} {
		got, err := readAddress(given)
		require.Equal(t, want, got, given)
		require.Equal(t, want == "", err != nil, given)
	}
}

func TestDeveloperPermissionsCoverOnlyOneProject(t *testing.T) {
	texts, err := developerPermissions("shop")
	require.NoError(t, err)
	var granted []access.Permission
	for _, text := range texts {
		require.NoError(t, access.Permission(text).Check(nil))
		granted = append(granted, access.Permission(text))
	}
	developer := access.NewCaller(access.ByServiceToken, "colleague", "", granted...)
	require.True(t, developer.MayOn(access.SecretManage, "env/shop/production"))
	for _, p := range access.Permissions() {
		for _, other := range []string{"shop2/production", "env/shop2/production", "repo/shop/x"} {
			require.Equal(t, p == access.ClusterRead, developer.MayOn(p, other), "%s on %s", p, other)
		}
	}
	for _, project := range []string{"", "shop/production", "Shop", "sh*"} {
		_, err := developerPermissions(project)
		require.Error(t, err, project)
	}
}
