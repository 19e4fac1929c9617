// This file tests the plan of a recovery for databases that no host holds.

package revive

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func started(settings service.Settings) service.Environment {
	return service.Environment{Name: settings.Name, Settings: settings, Live: &service.Rollout{Action: service.Deploy}}
}

func TestDatabaseElsewhereIsRestoredAfterItsProxyAndBeforeItsApplication(t *testing.T) {
	proxy := map[string]string{"db": "patroni/production"}
	first := service.Policy{BackupFirst: &[]string{"database/production"}}
	r := Recover([]service.Environment{
		started(service.Settings{Name: "app/production", Uses: proxy, Rollout: first}),
		started(service.Settings{
			Name: "database/production", Uses: proxy, External: &service.External{}, Backup: &service.Backup{},
		}),
		started(service.Settings{Name: "patroni/production"}),
	}, Hosts{}, setup.LastBackup{}, nil)

	require.Len(t, r.Revivals, 3)
	database, application := r.Revivals[1], r.Revivals[2]
	require.Contains(t, database.Commands(), "forgeyard env restore database/production --if-empty")
	require.Equal(t, []string{"patroni/production"}, database.After)
	require.ElementsMatch(t, []string{"patroni/production", "database/production"}, application.After)
	require.Empty(t, r.Emptied)
}

func TestOnlyAFinishedMoveDeclaresTheOldFleetOff(t *testing.T) {
	database := started(service.Settings{
		Name: "db/production", External: &service.External{}, Backup: &service.Backup{},
	})
	for _, isFinal := range []bool{false, true} {
		r := Recover([]service.Environment{database}, Hosts{}, setup.LastBackup{Complete: isFinal}, nil)
		require.Equal(t, isFinal, r.Revivals[0].Moved)
	}
}

func TestRecoveryNamesADatabaseThatOnlyATaskBacksUp(t *testing.T) {
	first := service.Policy{BackupFirst: &[]string{"dumps/production:dump"}}
	application := started(service.Settings{Name: "shop/production", Rollout: first})
	r := Recover([]service.Environment{application}, Hosts{}, setup.LastBackup{}, nil)
	require.Len(t, r.Emptied, 1)
	require.Contains(t, r.Emptied[0], "dumps/production")
}

func TestHealthyApplicationOfADatabaseElsewhereMayStillNeedARestart(t *testing.T) {
	application := started(service.Settings{Name: "shop/production", Uses: map[string]string{"db": "db/production"}})
	application.Health = &service.EnvironmentHealth{State: service.Healthy}
	database := started(service.Settings{
		Name: "db/production", External: &service.External{}, Backup: &service.Backup{},
	})
	r := Recover([]service.Environment{application, database}, Hosts{}, setup.LastBackup{}, nil)
	require.Equal(t, []RevivalAction{Retry}, r.Revivals[1].Actions)
}

// heldFleet has one environment, and records the rollouts that are requested.
type heldFleet struct {
	envops.API
	environment service.Environment
	requested   []string
}

func (f *heldFleet) Environment(context.Context, string) (service.Environment, error) {
	return f.environment, nil
}

func (f *heldFleet) RequestRollout(
	_ context.Context, _, _ string, action service.Action, in service.RolloutRequest,
) (service.Rollout, error) {
	f.requested = append(f.requested, string(action)+" "+in.Version)
	return service.Rollout{}, nil
}

func (*heldFleet) Rollout(context.Context, string) (service.Rollout, error) {
	return service.Rollout{State: service.Live}, nil
}

func TestHeldApplicationStartsInTheVersionThatFits(t *testing.T) {
	for name, c := range map[string]struct {
		mismatch *service.Mismatch
		want     []string
	}{
		"a new URL":          {nil, []string{"rollback 2"}},
		"an older snapshot":  {&service.Mismatch{Behind: true, Fits: "1"}, []string{"rollback 2"}},
		"an undo":            {&service.Mismatch{Behind: true, TakenBack: true, Fits: "1"}, []string{"rollback 1"}},
		"no version fits it": {&service.Mismatch{Behind: true, TakenBack: true}, nil},
	} {
		f := &heldFleet{environment: started(service.Settings{Name: "shop/production"})}
		f.environment.Live.Version, f.environment.Mismatch = "2", c.mismatch
		s := installer.Session{Fleet: envops.New(f, t.Logf)}
		require.NoError(t, refit(t.Context(), s, "shop/production"))
		require.Empty(t, f.requested, "an application that is not held is left alone")

		f.environment.AwaitsDatabase = true
		err := refit(t.Context(), s, "shop/production")
		require.Equal(t, c.want == nil, err != nil, name)
		require.Equal(t, c.want, f.requested, name)
	}
}
