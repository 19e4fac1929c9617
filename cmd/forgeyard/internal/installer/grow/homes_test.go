// This file tests what a replacement does with the environments whose volumes are lost.

package grow

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func TestReplacementBringsBackOnlyWhatTheLostMachineTookDown(t *testing.T) {
	down := func(name, home string, settings service.Settings) service.Environment {
		return service.Environment{
			Name: name, Settings: settings, Data: &service.Data{Home: home},
			Live: &service.Rollout{Action: service.Deploy},
		}
	}
	backedUp := service.Settings{Backup: &service.Backup{}}
	all := []service.Environment{
		down("shop/live", "", service.Settings{Uses: map[string]string{"redis": "redis/live", "db": "db/live"}}),
		down("blog/live", "a", backedUp),
		down("redis/live", "a", service.Settings{}),
		down("wiki/live", "b", backedUp), // Somebody has restored it elsewhere already.
		down("db/live", "", service.Settings{Backup: &service.Backup{}, External: &service.External{}}),
	}
	record := setup.Replacement{HostName: "a", Homes: []string{"blog/live", "redis/live", "wiki/live"}}
	empty := map[string][]string{"a": {}}
	require.Equal(t, []string{
		"forgeyard env restore blog/live", "forgeyard env home redis/live a", "forgeyard env restart shop/live --wait",
	}, planRevival(record, revive.Hosts{Volumes: empty, VolumesNow: empty}, all).Commands())

	renamed := revive.Hosts{VolumesNow: map[string][]string{"d": {}}, Successors: map[string]string{"a": "d"}}
	recovery := planRevival(record, renamed, all)
	require.Equal(t, "forgeyard env restore blog/live --to d", recovery.Commands()[0])
	require.Len(t, recovery.Emptied, 1)

	written := map[string][]string{"a": {"blog/live", "redis/live"}}
	require.NotContains(t, planRevival(record, revive.Hosts{Volumes: written, VolumesNow: written}, all).Commands(),
		"forgeyard env restore blog/live", "a repeated command overwrites no files")

	now := time.Now()
	last := &service.Snapshot{ID: "89abcdef", Time: now.Add(-34 * time.Minute)}
	all[1].Data.Backup = &service.BackupStatus{Last: last}
	require.Regexp(t, "89abcdef .* 34m0s old", describeFate(all[1], now))
	require.Contains(t, describeFate(all[2], now), "no backup")
}
