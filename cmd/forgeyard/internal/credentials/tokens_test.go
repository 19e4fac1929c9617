// This file tests the life cycle of a service token: the feature gate, doctor's warning, and its expiry.

package credentials

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestDoctorWarnsAboutAServiceTokenBeforeAndAfterItExpires(t *testing.T) {
	const day = 24 * time.Hour
	self := cluster.Identity{Cluster: fsm.ClusterID{1}, Node: cluster.NewNodeID(), Incarnation: cluster.NewIncarnationID(), Name: "a"}
	backend, err := local.Open(local.Config{Dir: t.TempDir(), Name: "test", Protocol: fsm.VersionRange{Min: 1, Max: uint32(fsm.LatestFeature())}, Now: time.Now, Self: self})
	require.NoError(t, err)
	defer backend.Close()
	now := time.Now()
	tokens := Tokens{Backend: backend, Now: func() time.Time { return now }, Custom: func() []access.Permission { return nil }}
	create := func() (model.ServiceToken, error) {
		body := strings.NewReader(`{"name": "ci", "permissions": ["run.read", "env.read:shop/*"], "ttl_seconds": 31536000}`)
		_, doc, err := tokens.create(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/tokens", body))
		return doc, err
	}

	tokens.Committer = NewCommitter(backend, nil)
	first, err := create()
	require.NoError(t, err)
	now = now.Add(330 * day)
	require.Empty(t, tokens.Findings(t.Context()))

	now = now.Add(10 * day)
	caller, err := tokens.Verify(t.Context(), first.Token)
	require.NoError(t, err)
	require.True(t, caller.MayOn(access.EnvRead, "shop/staging"))
	found := tokens.Findings(t.Context())
	require.Len(t, found, 1)
	require.Contains(t, found[0].Summary, "ci expires at")
	require.Equal(t, "forgeyard token create ci --permission 'run.read,env.read:shop/*'", found[0].Fix)

	now = now.Add(25 * day)
	_, err = tokens.Verify(t.Context(), first.Token)
	require.ErrorContains(t, err, "ci expired at")
	require.Contains(t, tokens.Findings(t.Context())[0].Summary, "ci expired at")
	_, err = create()
	require.NoError(t, err)
	require.Empty(t, tokens.Findings(t.Context()), "it has a successor")

	body := strings.NewReader(`{"name": "debugging", "permissions": ["run.read"], "ttl_seconds": 86400}`)
	_, _, err = tokens.create(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/tokens", body))
	require.NoError(t, err)
	for range 30 {
		now = now.Add(time.Hour)
		require.Empty(t, tokens.Findings(t.Context()), "it was meant to expire")
	}
}
