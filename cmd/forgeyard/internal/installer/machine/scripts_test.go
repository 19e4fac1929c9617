// This file tests the scripts on a machine that is simulated by a directory.

package machine

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func runIn(t *testing.T, root string, script Script, args ...string) string {
	cmd := exec.Command("sh", append([]string{"-eu", "scripts/" + string(script) + ".sh"}, args...)...)
	cmd.Env = append(os.Environ(), "DESTDIR="+root, "home="+root+"/opt/forgeyard")
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	return string(out)
}

func TestReadyScriptPrintsTheHTTPResponseOrNothing(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.Path, http.StatusServiceUnavailable) }))
	defer server.Close()
	ip, port, err := net.SplitHostPort(server.Listener.Addr().String())
	require.NoError(t, err)
	require.Regexp(t, `(?s)^HTTP/1.0 503.*/ready`, runIn(t, t.TempDir(), Ready, ip, port, "/ready"))
	server.Close()
	require.Empty(t, runIn(t, t.TempDir(), Ready, ip, port, "/ready"))
}

func writeFiles(t *testing.T, files map[string]string) (root string) {
	root = t.TempDir()
	for name, content := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(root+name), 0o755))
		require.NoError(t, os.WriteFile(root+name, []byte(content), 0o755))
	}
	return root
}

func TestUninstallListsWhatRemainsOnTheHost(t *testing.T) {
	root := writeFiles(t, map[string]string{
		"/bin/systemctl": "#!/bin/sh", "/var/lib/forgeyard-host/volume": "rows", "/etc/machine-id": "4f2a\n",
		"/etc/systemd/system/forgeyard-keeper.service": "ExecStartPre=-/usr/bin/env ip address replace 198.18.0.1/32 dev lo scope host",
	})
	t.Setenv("PATH", root+"/bin:"+os.Getenv("PATH"))
	require.Empty(t, runIn(t, root, Uninstall, "", "agents"), "the host still runs")
	said := runIn(t, root, Uninstall, "", "deploy_hosts")
	require.Contains(t, said, ": grep -qx 4f2a /etc/machine-id && test ! -e /opt/forgeyard/owner && sudo ip address delete 198.18.0.1/32 dev lo\n")
	require.Contains(t, said, ": grep -qx 4f2a /etc/machine-id && test ! -e /opt/forgeyard/owner && sudo rm -r --one-file-system /var/lib/forgeyard-host\n")
	require.FileExists(t, root+"/var/lib/forgeyard-host/volume")
}

func TestUpgradeReplacesOnlyAnOldBinaryInPATHWithASymlink(t *testing.T) {
	const command, current = "/usr/local/bin/forgeyard", "#!/bin/sh\necho '  \"latest_feature\": 42'"
	for content, want := range map[string]struct{ content, output string }{
		"first": {current, "now a link"}, "previous": {current, "now a link"}, current: {current, "^$"}, "a wrapper": {"a wrapper", "^warning"},
	} {
		root := writeFiles(t, map[string]string{
			command: content, "/opt/forgeyard/forgeyard": "first", "/opt/forgeyard/previous": "previous", "/opt/forgeyard/current": current,
		})
		require.Regexp(t, want.output, runIn(t, root, Command))
		after, err := os.ReadFile(root + command)
		require.NoError(t, err)
		require.Equal(t, want.content, string(after))
		state := parseState([]byte(runIn(t, root, inspect)))
		require.Equal(t, content == want.content, state.CommandIsCopy)
		require.EqualValues(t, 42, state.Feature)
	}
}

func TestUninstallForAnotherRestoreSetsDataAsideAndKeepsTheName(t *testing.T) {
	const rows, secret = "/db/live/volumes/data/rows", "/var/lib/forgeyard-host/secrets/KEY"
	root := writeFiles(t, map[string]string{
		"/bin/systemctl": "#!/bin/sh", "/var/lib/forgeyard-host/environments" + rows: "monday", secret: "value",
		"/opt/forgeyard/own-name": "server.example.org", "/opt/forgeyard/owner": "server.example.org of cluster 1",
	})
	t.Setenv("PATH", root+"/bin:"+os.Getenv("PATH"))
	said := strings.Fields(runIn(t, root, Uninstall, "--again", "", "deploy_hosts"))
	require.FileExists(t, said[len(said)-1]+rows)
	require.Empty(t, runIn(t, root, Volumes))
	require.FileExists(t, root+secret)
	require.FileExists(t, root+"/opt/forgeyard/own-name")
	require.NoFileExists(t, root+"/opt/forgeyard/owner")
}
