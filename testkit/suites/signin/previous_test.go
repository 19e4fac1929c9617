//go:build e2e

// This file tests that a Forgeyard version from before scoped permissions does not treat a scoped permission as unrestricted.

package signin

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

const lastWithoutScopes = "aa5b62f"

func TestOlderDaemonDoesNotTreatAScopedTokenAsUnrestricted(t *testing.T) {
	dir, err := os.MkdirTemp("", "fys") // Use a short name, because the paths of Unix sockets below it have a length limit.
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	_, err = token.Generate(dir)
	require.NoError(t, err)
	signer, err := token.ReadSigner(filepath.Join(dir, token.PrivateFile))
	require.NoError(t, err)
	address, err := fleet.FreeAddress("tcp")
	require.NoError(t, err)
	daemon := exec.Command(released.BinaryOf(t, lastWithoutScopes), "daemon", "--data-dir", dir+"/data", "--http-listen", address.String(), "--api-tokens-keys", dir)
	daemon.Stderr = t.Output()
	require.NoError(t, daemon.Start())
	defer func() { _, _ = daemon.Process.Kill(), daemon.Wait() }()

	admin, err := client.New([]string{"unix://" + dir + "/data/admin.sock"})
	require.NoError(t, err)
	defer admin.Close()
	require.Eventually(t, func() bool { _, err := admin.ClusterStatus(t.Context()); return err == nil }, patience, poll)
	status, err := admin.ClusterStatus(t.Context())
	require.NoError(t, err)
	for permission, denied := range map[access.Permission]bool{"release.read": false, "release.read:shop": true, "release.read:shop/*": true} {
		text, err := signer.Sign(token.Request{Subject: "ci", Permissions: []access.Permission{permission}, TTLSeconds: 3600}.Claims(status.ClusterID, time.Now()))
		require.NoError(t, err)
		r, err := http.NewRequest(http.MethodGet, "http://"+address.String()+"/v1/releases?project=shop", nil)
		require.NoError(t, err)
		r.Header.Set("Authorization", "Bearer "+text)
		answer, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		require.NoError(t, answer.Body.Close())
		// An authorized request gets 503 instead of 200, because the daemon has no database.
		want := map[bool]int{true: http.StatusForbidden, false: http.StatusServiceUnavailable}[denied]
		require.Equal(t, want, answer.StatusCode, permission)
	}
}
