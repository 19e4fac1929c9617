// This file tests that a command's exit code agrees with what the command has changed.

package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	deploy "github.com/forgeyard/forgeyard/roles/deploy/model"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

func TestAbortFailsIfANodeHasNotConfirmedItsRollback(t *testing.T) {
	for outcome, code := range map[deploy.NodeOutcome]int{deploy.Restored: 0, deploy.Untouched: 0, deploy.Unverified: 1, deploy.Unreachable: 1} {
		var d deploy.TargetDocument
		d.ID, d.State = "7", deploy.Failed
		d.Receipt = &deploy.Receipt{
			ExpectedNodes: []deploy.Member{{Node: id(1), Name: "node-a"}}, NodeOutcomes: map[fsm.NodeID]deploy.NodeOutcome{id(1): outcome},
		}
		s := invoke(t, []string{fleet{"POST /v1/deployments/7/abort": d}.serve(t)}, nil, "deploy", "abort", "7")
		require.Equal(t, code, s.code, "%s: %s", outcome, &s.err)
		if code != 0 {
			require.Contains(t, s.err.String(), "not confirmed by node-a")
		}
	}
}

func TestAgentsUntrustCommandFailsForAnUnknownAgent(t *testing.T) {
	daemon := []string{fleet{
		"POST /v1/agents/release-1/trust": secret.Trust{Agent: "release-1"},
		"POST /v1/agents/release1/trust":  secret.Trust{Agent: "release1", Unknown: true},
	}.serve(t)}
	s := invoke(t, daemon, nil, "agents", "untrust", "release1")
	require.Equal(t, 1, s.code)
	require.Contains(t, s.err.String(), "no trust was withdrawn")
	require.Zero(t, invoke(t, daemon, nil, "agents", "untrust", "release-1").code)
	require.Zero(t, invoke(t, daemon, nil, "agents", "trust", "release1").code, "an agent may be trusted before it connects")
}

func TestClusterAddCreatesNoJoinTokenIfTheOutputFileExists(t *testing.T) {
	file := filepath.Join(t.TempDir(), "join-token")
	require.NoError(t, os.WriteFile(file, nil, 0o600))
	daemon := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the daemon was called") }))
	defer daemon.Close()
	s := invoke(t, []string{daemon.URL}, nil, "cluster", "add", id(1).String(), "--out", file)
	require.Equal(t, ExitUsage, s.code)
	require.Contains(t, s.err.String(), "no token was made")
}
