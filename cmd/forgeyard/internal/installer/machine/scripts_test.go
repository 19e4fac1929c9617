// This file runs scripts on a machine that is a directory.

package machine

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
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

func TestReadyPrintsTheAnswerOrNothing(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { http.Error(w, r.URL.Path, http.StatusServiceUnavailable) }))
	defer server.Close()
	ip, port, err := net.SplitHostPort(server.Listener.Addr().String())
	require.NoError(t, err)
	require.Regexp(t, `(?s)^HTTP/1.0 503.*/ready`, runIn(t, t.TempDir(), Ready, ip, port, "/ready"))
	server.Close()
	require.Empty(t, runIn(t, t.TempDir(), Ready, ip, port, "/ready"))
}
