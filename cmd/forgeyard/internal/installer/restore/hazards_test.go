// This file tests what a restore says about a firewall, and about the ages of its snapshots.

package restore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

func TestRestoreOfDataStopsFirstForMissingFirewallRules(t *testing.T) {
	require.NoError(t, refuseFirewall(nil))
	var refusal *cluster.Error
	require.ErrorAs(t, refuseFirewall([]string{"sudo ufw allow a", "sudo ufw allow b"}), &refusal)
	require.Equal(t, "FY-FLEET-006", refusal.Code)
	require.Contains(t, refusal.Hint, ": sudo ufw allow a && sudo ufw allow b")

	for data, first := range map[bool]operation.Name{true: "check-firewall", false: "read-store"} {
		r := Restore{opts: Options{OnThisServer: true, Data: data}}
		require.Equal(t, first, r.remainingSteps()[0].Name)
	}
}

func TestRestoreSaysWhichFilesAreOlderThanTheirRows(t *testing.T) {
	application := func(name string, volumes ...string) service.Environment {
		uses := map[string]string{"db": "db/production", "search": "search/production"}
		return service.Environment{
			Name: name, Settings: service.Settings{Uses: uses}, Data: &service.Data{Volumes: volumes},
		}
	}
	noon := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	notes := olderFilesNotes([]service.Environment{
		application("shop/older", "uploads"), application("shop/newer", "uploads"),
		application("shop/survived", "uploads"), application("shop/stateless"),
	}, map[string]time.Time{
		"db/production": noon, "shop/older": noon.Add(-50 * time.Minute), "shop/newer": noon.Add(time.Minute),
		"shop/stateless": noon.Add(-time.Hour),
	})
	require.Len(t, notes, 1)
	require.Regexp(t, `shop/older .*50m.* db/production.* 11:10:00`, notes[0])
}
