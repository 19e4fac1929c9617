// This file tests how environments stop for a move, and how they come back after a restore.

package revive

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// at returns a test environment whose data is on the host named home. The environment is down, and has a backup.
func at(name, home string, used ...string) service.Environment {
	e := service.Environment{
		Name: name, Data: &service.Data{Home: home, Volumes: []string{"files"}}, Live: &service.Rollout{ID: "live", Action: service.Deploy},
		Hosts:    []service.HostStatus{{Name: "survivor", Present: true}, {Name: "empty", Present: true}},
		Settings: service.Settings{Backup: &service.Backup{}, Uses: map[string]string{}},
	}
	for _, name := range used {
		e.Settings.Uses[name] = name
	}
	return e
}

func withoutBackup(e service.Environment) service.Environment {
	e.Settings.Backup = nil
	return e
}

func withoutVolumes(e service.Environment) service.Environment {
	e.Data = nil
	return withoutBackup(e)
}

func stopped(e service.Environment) service.Environment {
	e.Live, e.Maintenance = &service.Rollout{ID: "stop", Action: service.Stop}, &service.Maintenance{Reason: "forgeyard fleet backup --last"}
	return e
}

func newServer() Hosts {
	none := map[string][]string{"empty": {}}
	return Hosts{Volumes: none, VolumesNow: none, Empty: []string{"empty"}}
}

func TestRestoreRecoversDatabaseVolumesBeforeApplicationVolumes(t *testing.T) {
	volumes := map[string][]string{"empty": {"kept-disk"}, "survivor": {"fine"}, "new": {"moved-disk"}}
	hosts := Hosts{Volumes: volumes, VolumesNow: volumes, Successors: map[string]string{"old": "new"}, Empty: []string{"empty", "new"}}
	r := Recover([]service.Environment{
		at("app", "empty", "db"), at("db", "old", "app"), at("fine", "survivor"), at("silent", "away"), withoutBackup(at("cache", "empty")),
		{Name: "stateless"}, at("kept-disk", "empty"), at("lost-disk", "survivor"), at("moved-disk", "old"), at("blog", ""),
	}, hosts, setup.LastBackup{}, nil)
	require.Equal(t, []string{
		"forgeyard env restore db --to new", "forgeyard env restore app", "forgeyard env home cache empty", "forgeyard env restore lost-disk",
	}, r.Commands())
	notes := slices.Concat(r.Emptied, r.Notes)
	require.Len(t, notes, 4)
	for i, want := range []string{"blog had no backup", "cache had no backup", "env home moved-disk new", "env restore silent --to HOST"} {
		require.Contains(t, notes[i], want)
	}

	t.Log("a cache without a backup starts before the application that needs it, on the successor of its home")
	r = Recover([]service.Environment{at("app", "old", "cache"), withoutBackup(at("cache", "old"))}, hosts, setup.LastBackup{}, nil)
	require.Equal(t, []string{"forgeyard env home cache new", "forgeyard env restore app --to new"}, r.Commands())
	require.Equal(t, []string{"cache"}, r.Revivals[1].After)
}

func TestRecoveryStartsTheEnvironmentsThatWereRunningBefore(t *testing.T) {
	db, cache, copied := at("db", "empty"), withoutBackup(at("cache", "empty")), withoutBackup(at("db-copy", "empty"))
	app, staging := withoutVolumes(at("app", "", "db", "cache")), withoutVolumes(at("staging", "", "db-copy"))
	archive := stopped(at("archive", "empty"))

	r := Recover([]service.Environment{app, archive, cache, copied, db, staging}, newServer(), setup.LastBackup{}, nil)
	require.Equal(t, []string{
		"forgeyard env home cache empty", "forgeyard env restore db", "forgeyard env restart app --wait",
		"forgeyard env home db-copy empty", "forgeyard env deploy staging --wait",
	}, r.Commands())
	require.Equal(t, []string{"archive was stopped, so its data stays in its backup; to restore and start it: forgeyard env restore archive"}, r.Notes)

	t.Log("after a move, the operator's own maintenance of staging stays")
	last := setup.LastBackup{Stopped: []string{"app", "cache", "db", "db-copy", "staging"}, Closed: []string{"app"}}
	r = Recover([]service.Environment{stopped(app), archive, stopped(cache), stopped(copied), stopped(db), stopped(staging)}, newServer(), last, nil)
	require.Equal(t, []string{
		"forgeyard env home cache empty", "forgeyard env rollback cache --wait", "forgeyard env restore db",
		"forgeyard env rollback app --wait", "forgeyard env maintenance off app",
		"forgeyard env home db-copy empty", "forgeyard env rollback db-copy --wait", "forgeyard env deploy staging --wait",
	}, r.Commands())
	last.Changed = []string{"staging"}
	r = Recover([]service.Environment{stopped(copied), stopped(staging)}, newServer(), last, nil)
	require.Contains(t, r.Commands(), "forgeyard env rollback staging --wait", "settings that were not deployed stay so")
}

func TestRecoveryReplacesNoFilesThatMayBeNewer(t *testing.T) {
	db, hosts := []service.Environment{at("db", "empty")}, newServer()
	require.Empty(t, Recover(db, hosts, setup.LastBackup{}, []string{"db"}).Revivals)
	hosts.VolumesNow = map[string][]string{"empty": {"db"}}
	require.Empty(t, Recover(db, hosts, setup.LastBackup{}, nil).Commands())
	hosts.VolumesNow = nil
	r := Recover(db, hosts, setup.LastBackup{}, nil)
	require.Empty(t, r.Commands())
	require.Contains(t, r.Revivals[0].Obstacle, "empty has not reported whether it has files of db")
}
