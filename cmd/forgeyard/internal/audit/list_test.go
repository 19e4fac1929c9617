// This file tests that the filters of the audit log find the same records, whichever index they use, and who sees their details.

package audit

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

func TestAuditLogFiltersMatchSubstringsAcrossPages(t *testing.T) {
	pg := pgtest.New(t)
	db, err := store.Open(t.Context(), store.Config{Owner: pg.Owner, App: pg.App, Cluster: cluster.NewClusterID(), Name: "test"})
	require.NoError(t, err)
	t.Cleanup(db.Close)
	require.NoError(t, db.Migrate(t.Context()))
	_, err = db.Exec(t.Context(), `INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
		SELECT now() - (100 - n) * interval '1 day', 'token ' || n % 4, (ARRAY['cluster.remove', 'host.remove', 'env.deploy'])[1 + n % 3], n, '', '', '', 1
		  FROM generate_series(1, 100) n`)
	require.NoError(t, err)
	l := New(Config{Store: db, Dir: t.TempDir()})
	all := l.List(t.Context(), Query{Limit: 1000}).Entries
	for _, q := range []Query{
		{Action: "remove"}, {Actor: "ken"}, {Actor: "2", Action: "host"}, {Target: "7"},
		{Action: "remove", Since: time.Now().AddDate(0, 0, -20)}, {Actor: "1", Since: time.Now().AddDate(0, 0, -60)},
	} {
		var got []model.AuditEntry
		for q.Limit, q.Before = 7, math.MaxInt64; q.Before != 0; {
			page := l.List(t.Context(), q)
			require.Empty(t, page.Incomplete)
			got, q.Before = append(got, page.Entries...), page.Next
		}
		require.NotEmpty(t, got)
		require.Equal(t, slices.DeleteFunc(slices.Clone(all), func(e model.AuditEntry) bool { return !q.matches(e) }), got, "%+v", q)
	}
}

func TestDetailAboutAnEnvironmentNeedsThePermissionToReadIt(t *testing.T) {
	developer := access.NewCaller(access.ByServiceToken, "alice", "", access.ClusterRead, access.EnvRead+":shop", access.EnvRead+":blog/staging")
	for target, shown := range map[string]bool{
		"environment/shop/production": true, "environment/blog/staging": true, "/v1/environments/blog/staging/exec": true, "host/web1": true,
		"environment/blog/production": false, "environment/shop2/production": false, "/v1/environments/blog/production/exec": false,
	} {
		require.Equal(t, shown, detailFor(developer, model.AuditEntry{Target: target, Detail: "psql secret"}) == "psql secret", target)
	}
}
