// This file tests the main guarantee of a deployment: it reaches all daemons or none, and leaves a receipt.

package deploy_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

func TestModulesReachAllDaemonsOrNone(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		owner, _, _ := f.settled()
		target := f.conclude(owner, f.start(owner))
		require.Equal(t, model.Live, target.State, target.Cause)

		t.Log("one daemon cannot commit version 3, so all three return to version 2")
		owner, _, others := f.settled()
		f.faults(others[0]).arm(t, "error commit")
		target = f.conclude(owner, f.start(owner))
		require.Equal(t, model.Reverted, target.State, target.Cause)
		require.Contains(t, target.Cause, others[0].Name)
		require.Equal(t, map[string]string{"node-a": "restored", "node-b": "restored", "node-c": "restored"}, outcomes(target))
		for _, n := range f.Nodes {
			f.api(n).runs("2")
		}

		t.Log("an operator rolls back to version 1")
		target = f.api(owner).ended(ask[model.Target](f.api(owner), http.MethodPost, "/v1/deploy/rollback", nil))
		require.Equal(t, model.Live, target.State, target.Cause)
		for _, n := range f.Nodes {
			f.api(n).runs("1")
		}
	})
}

func TestModulesAreNotDeployedToAFleetOfAnotherSize(t *testing.T) {
	for _, expected := range []int{2, 4} {
		t.Run(fmt.Sprint("3 daemons instead of ", expected), func(t *testing.T) {
			inEmptyFleet(t, time.Second, expected, func(t *testing.T, f *fleet) {
				owner, _, _ := f.settled()
				target := f.conclude(owner, f.start(owner))
				require.Equal(t, model.Refused, target.State, target.Cause)
				require.Contains(t, target.Cause, fmt.Sprint("3 members, and deploy.expected_fleet_size is ", expected))
				for _, n := range f.Nodes {
					f.api(n).runs("")
				}
			})
		})
	}
}
