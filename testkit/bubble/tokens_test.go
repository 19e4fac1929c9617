// This file tests service tokens on a daemon whose view is behind the leader's.

package bubble

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
)

func TestNewTokenCanBeRevokedThroughADaemonThatIsBehind(t *testing.T) {
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		leader := f.Leader()
		behind := f.Nodes[slices.IndexFunc(f.Nodes, func(n *Node) bool { return n != leader })]
		f.Starve(behind, 50*time.Millisecond)

		request := model.ServiceTokenRequest{
			Name: "ci", Permissions: []access.Permission{access.RunRead}, TTLSeconds: 3600,
		}
		leader.Call(http.MethodPost, "/v1/tokens", request, nil)
		require.Empty(t, behind.Coordination().View().ServiceTokens, "the daemon must be behind")
		behind.Call(http.MethodPost, "/v1/tokens/ci/revoke", struct{}{}, nil)
		require.Empty(t, leader.Coordination().View().ServiceTokens)

		status, _ := behind.Ask(t.Context(), http.MethodPost, "/v1/tokens/ci/revoke", nil, struct{}{}, nil)
		require.Equal(t, http.StatusNotFound, status)

		leader.Call(http.MethodPost, "/v1/tokens", request, nil)
		f.Isolate(behind)
		status, _ = behind.Ask(t.Context(), http.MethodPost, "/v1/tokens/ci/revoke", nil, struct{}{}, nil)
		require.Equal(t, http.StatusServiceUnavailable, status, "a client then tries the next daemon")
		f.Heal()
		f.Starve(behind, 0)
	})
}
