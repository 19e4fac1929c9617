// This file tests the route attributes for admin credentials (step-up), maintenance and auditing.

package server_test

import (
	"context"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

type recordedAudit chan cluster.AuditRecord

func (a recordedAudit) Record(_ context.Context, r cluster.AuditRecord) error {
	a <- r
	return nil
}

func TestRoutesEnforceAdminCredentialsMaintenanceModeAndAuditing(t *testing.T) {
	c, records := servertest.New(t), make(recordedAudit, 1)
	done := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { access.Describe(r.Context(), "node-a", "voter -> gone") })
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	s, err := server.New(server.Config{
		Listen: l, Access: server.Access{Identity: c.Identity, Tokens: c.Tokens}, Audit: records,
		Maintenance: func() fsm.Maintenance { return fsm.NoReleasePromotion },
		Routes: []access.Route{
			{Method: http.MethodPost, Pattern: "/v1/remove", Permission: access.ClusterManage, StepUp: true, Audit: "remove", Handler: done},
			{Method: http.MethodPost, Pattern: "/v1/promote", Permission: access.ClusterManage, Activity: access.Promotion, Audit: "promote", Handler: done},
			{Method: http.MethodPost, Pattern: "/v1/write", Permission: access.ClusterManage, Activity: access.Write, Audit: "write", Handler: done},
			{Method: http.MethodPost, Pattern: "/v1/cluster/add", Permission: access.ClusterManage, Handler: done},
		},
	})
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() { require.NoError(t, s.Close(context.Background())) })

	admin := c.Client(t, servertest.Certificate(t, c.CA, pki.Subject{Kind: pki.KindAdmin, ID: "root"}, pki.Validity{}))
	for _, want := range []struct {
		path       string
		permission access.Permission // the token's permission; if empty, the admin certificate is used
		status     int
		action     string
		outcome    string
		detail     string
	}{
		{"/v1/remove", "", 200, "remove", "accepted", "voter -> gone"},
		{"/v1/remove", access.ClusterManage, 403, "remove", "refused", "FY-AUTH-020"},
		{"/v1/promote", "", 409, "promote", "refused", "NoReleasePromotion"},
		{"/v1/write", access.ClusterManage, 200, "write", "accepted", "voter -> gone"},
		{"/v1/cluster/add", access.ClusterRead, 403, "cluster.add", "refused", "FY-AUTH-006"},
	} {
		req, err := http.NewRequest(http.MethodPost, "https://"+l.Addr().String()+want.path, nil)
		require.NoError(t, err)
		client := admin
		if want.permission != "" {
			client = c.Client(t, nil)
			req.Header.Set("Authorization", "Bearer "+c.Token(t, func(claims *token.Claims) { claims.Permissions = []access.Permission{want.permission} }))
		}
		resp, err := client.Do(req)
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())
		require.Equal(t, want.status, resp.StatusCode, want.path)
		r := <-records
		require.Equal(t, []string{want.action, want.outcome}, []string{r.Action, r.Outcome})
		require.Contains(t, r.Detail, want.detail)
	}
}
