// This file tests that importing the client does not link the daemon's libraries, such as Raft, QUIC and pgx, into a program.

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
