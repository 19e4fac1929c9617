// This file tests when a move may begin, and when its old server may be uninstalled.

package relocate

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func live(name string, action service.Action) service.Environment {
	return service.Environment{
		Name: name, Data: &service.Data{}, Live: &service.Rollout{ID: string(action), Action: action}, Hosts: []service.HostStatus{{Name: "survivor", Present: true}},
	}
}

func TestFinalBackupRequiresHostsToConfirmTheStop(t *testing.T) {
	shipping, away := live("shop", service.Deploy), live("shop", service.Deploy)
	shipping.Latest, away.Hosts[0].Present = &service.Rollout{Action: service.Deploy, State: service.Running}, false
	undoing := live("shop", service.Stop)
	undoing.Undoing = "1"
	worker := live("worker", service.Deploy)
	worker.RunsUndone, worker.Live.Version = true, "1.2"
	for want, e := range map[string]service.Environment{
		"has a rollout in progress": shipping, "survivor is absent": away, "the undo of shop has not finished": undoing,
		"worker still runs 1.2, which an undo has taken back": worker,
	} {
		_, err := depart(facts{Backup: model.FleetBackup{Repository: "s3:"}, Maintenance: model.Maintenance{State: fsm.Normal}, Environments: []service.Environment{e}})
		require.ErrorContains(t, err, want)
	}

	shop := live("shop", service.Stop)
	require.NoError(t, checkOneHistory([]service.Environment{shop}, ""))
	shop.Data.Backup = &service.BackupStatus{Fork: "a rehearsal"}
	require.ErrorContains(t, checkOneHistory([]service.Environment{shop}, ""), "another copy of the fleet")
	require.NoError(t, checkStillStopped([]service.Environment{shop, {Name: "new"}}, map[string]string{"shop": "stop"}))
	require.ErrorContains(t, checkStillStopped([]service.Environment{shop}, map[string]string{"shop": "an earlier stop"}), "started shop again")
	require.ErrorContains(t, checkStillStopped([]service.Environment{shop, live("blog", service.Deploy)}, map[string]string{"shop": "stop"}), "started blog again")
}

func TestOldServerIsUninstalledOnlyAfterItHasBeenReplaced(t *testing.T) {
	for _, c := range []struct {
		facts retirementFacts
		want  string
	}{
		{retirementFacts{Only: true, DaemonRuns: true}, "its fleet has not moved"},
		{retirementFacts{Moved: true, DaemonRuns: true, Successor: &successor{Finished: true}}, "still runs"},
		{retirementFacts{Moved: true}, "no other server has restored"},
		{retirementFacts{Moved: true, Successor: &successor{Finished: true}}, ""},
		{retirementFacts{Moved: true, Successor: &successor{}, NameLeadsAway: true}, "the restore had not finished"},
		{retirementFacts{Moved: true, NoRepository: errors.New("the keys are revoked")}, "cannot be read"},
		{retirementFacts{Moved: true, NoRepository: errors.New("the keys are revoked"), NameLeadsAway: true}, "cannot be read"},
		{retirementFacts{DaemonRuns: true, NameLeadsAway: true}, "may have data that exists nowhere else"},
		{retirementFacts{Forced: true, Moved: true, NoRepository: errors.New("the keys are revoked")}, ""},
		{retirementFacts{Forced: true, DaemonRuns: true, NameLeadsAway: true}, ""},
		{retirementFacts{Forced: true, DaemonRuns: true}, "its fleet has not moved"},
		{retirementFacts{Forced: true, Moved: true, DaemonRuns: true, NoRepository: errors.New("the keys are revoked")}, "still runs"},
		{retirementFacts{Forced: true, Moved: true}, "no other server has restored"},
		{retirementFacts{Forced: true, Moved: true, Successor: &successor{}}, "the restore had not finished"},
	} {
		if evidence, err := retire(c.facts); c.want == "" {
			require.NoError(t, err)
			require.NotEmpty(t, evidence)
		} else {
			require.ErrorContains(t, err, c.want)
		}
	}
}
