// This file tests how environments stop for a move, and how they come back after a restore.

package plan

import (
	"errors"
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
	e.Live, e.Maintenance = &service.Rollout{ID: "stop", Action: service.Stop}, &service.Maintenance{Reason: MoveReason}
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

func TestApplicationsStopBeforeTheirDatabase(t *testing.T) {
	db, cache := at("db", "empty"), at("cache", "empty", "db")
	db.Settings.Listen, cache.Settings.Listen = "private:5432", "private:6379"
	require.Equal(t, []Turn{
		{Environment: "shop"}, {Environment: "by-address"},
		{Environment: "cache", After: []string{"shop", "by-address"}}, {Environment: "db", After: []string{"shop", "by-address", "cache"}},
	}, StopOrder([]service.Environment{db, cache, at("shop", "", "cache"), at("by-address", "")}))
	require.Equal(t, []Turn{{Environment: "a"}, {Environment: "b", After: []string{"a"}}}, StopOrder([]service.Environment{at("a", "", "b"), at("b", "", "a")}))
}

func TestFinalBackupRequiresHostsToConfirmTheStop(t *testing.T) {
	shipping, away := at("shop", "empty"), at("shop", "empty")
	shipping.Latest, away.Hosts[0].Present = &service.Rollout{Action: service.Deploy, State: service.Running}, false
	for want, e := range map[string]service.Environment{"has a rollout in progress": shipping, "survivor is absent": away} {
		_, err := Depart([]service.Environment{e}, nil, setup.LastBackup{})
		require.ErrorContains(t, err, want)
	}

	shop := stopped(at("shop", "empty"))
	require.NoError(t, CheckOneHistory([]service.Environment{shop}, ""))
	shop.Data.Backup = &service.BackupStatus{Fork: "a rehearsal"}
	require.ErrorContains(t, CheckOneHistory([]service.Environment{shop}, ""), "another copy of the fleet")
	require.NoError(t, CheckStillStopped([]service.Environment{shop, {Name: "new"}}, map[string]string{"shop": "stop"}))
	require.ErrorContains(t, CheckStillStopped([]service.Environment{shop}, map[string]string{"shop": "an earlier stop"}), "started shop again")
	require.ErrorContains(t, CheckStillStopped([]service.Environment{shop, at("blog", "")}, map[string]string{"shop": "stop"}), "started blog again")
}

func TestOldServerIsUninstalledOnlyAfterItHasBeenReplaced(t *testing.T) {
	for _, c := range []struct {
		facts RetirementFacts
		want  string
	}{
		{RetirementFacts{Only: true, DaemonRuns: true}, "its fleet has not moved"},
		{RetirementFacts{Moved: true, DaemonRuns: true, Successor: &Successor{Finished: true}}, "still runs"},
		{RetirementFacts{Moved: true}, "no other server has restored"},
		{RetirementFacts{Moved: true, Successor: &Successor{Finished: true}}, ""},
		{RetirementFacts{Moved: true, Successor: &Successor{}, NameLeadsAway: true}, "the restore had not finished"},
		{RetirementFacts{Moved: true, NoRepository: errors.New("the keys are revoked")}, "cannot be read"},
		{RetirementFacts{Moved: true, NoRepository: errors.New("the keys are revoked"), NameLeadsAway: true}, "cannot be read"},
		{RetirementFacts{DaemonRuns: true, NameLeadsAway: true}, "may have data that exists nowhere else"},
		{RetirementFacts{Forced: true, Moved: true, NoRepository: errors.New("the keys are revoked")}, ""},
		{RetirementFacts{Forced: true, DaemonRuns: true, NameLeadsAway: true}, ""},
		{RetirementFacts{Forced: true, DaemonRuns: true}, "its fleet has not moved"},
		{RetirementFacts{Forced: true, Moved: true, DaemonRuns: true, NoRepository: errors.New("the keys are revoked")}, "still runs"},
		{RetirementFacts{Forced: true, Moved: true}, "no other server has restored"},
		{RetirementFacts{Forced: true, Moved: true, Successor: &Successor{}}, "the restore had not finished"},
	} {
		if evidence, err := Retire(c.facts); c.want == "" {
			require.NoError(t, err)
			require.NotEmpty(t, evidence)
		} else {
			require.ErrorContains(t, err, c.want)
		}
	}
}
