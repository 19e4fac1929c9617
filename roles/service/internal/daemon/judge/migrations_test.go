// This file tests which applications doctor finds to migrate a database that has no backup here.

package judge

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestMigrationOfADatabaseWithoutOurBackupIsNoted(t *testing.T) {
	running := func(name string, rev model.Revision, settings model.Settings) *record.Environment {
		live := &record.Rollout{Revision: rev}
		return &record.Environment{Name: name, Live: live, Served: live, Settings: settings}
	}
	server := model.Revision{Service: model.Service{
		Protocol: model.ProtocolTCP, Volumes: map[string]string{"data": "/data"},
	}}
	queue := server
	queue.Service.Backup.Kind = model.BackupRedis
	others := []*record.Environment{
		running("db/own", server, model.Settings{}),
		running("db/queue", queue, model.Settings{}),
		running("db/elsewhere", server, model.Settings{External: &model.External{}, Backup: &model.Backup{}}),
		running("db/forgotten", server, model.Settings{External: &model.External{}}),
	}
	for _, c := range []struct {
		secret, plain, uses string
		noted               bool
	}{
		{secret: "DATABASE_URL", noted: true},
		{secret: "DB_PASSWORD", noted: true},
		{secret: "PGPASSWORD", noted: true},
		{secret: "SPRING_DATASOURCE_URL", noted: true},
		{plain: "postgresql://shop@db/shop", noted: true},
		{secret: "DATABASE_URL", uses: "db/queue", noted: true},
		{secret: "DATABASE_URL", uses: "db/forgotten", noted: true},
		{secret: "DATABASE_URL", uses: "db/own"},
		{secret: "DATABASE_URL", uses: "db/elsewhere"},
		{secret: "MAIL_PASSWORD", plain: "sqlite:///shop.db"},
	} {
		rev := model.Revision{Env: map[string]string{"STORE": c.plain}}
		rev.Service.Before, rev.Service.Secrets = []string{"migrate"}, []string{c.secret}
		application := running("shop/production", rev, model.Settings{Uses: map[string]string{"db": c.uses}})
		found := Migrations(record.Snapshot{Environments: append(slices.Clip(others), application)})
		isNote := func(f health.Finding) bool { return f.Code == CodeForeignDatabase }
		require.Equal(t, c.noted, slices.ContainsFunc(found, isNote), "%+v", c)
	}
}
