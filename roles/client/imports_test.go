// This file tests that a program that uses the client links none of the daemon's engines.

package client

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestClientPackageImportsNoServerCode(t *testing.T) {
	out, err := exec.Command("go", "list", "-deps", ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "roles/runner/model")
	for _, engine := range []string{"jackc/pgx", "quic-go", "hashicorp/raft", "protoactor", "wazero", "minio", "cobra"} {
		require.NotContains(t, string(out), engine)
	}
}
