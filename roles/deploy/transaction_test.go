// This file tests the main guarantee of a deployment: it reaches all daemons or none, and leaves a receipt.

package deploy_test

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy"
)

func TestModulesReachAllDaemonsOrNone(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		owner, _, _ := f.settled()
		target := f.conclude(owner, f.start(owner))
		require.Equal(t, deploy.Live, target.State, target.Cause)

		t.Log("one daemon cannot commit version 3, so all three return to version 2")
		owner, _, others := f.settled()
		f.faults(others[0]).arm(t, "error commit")
		target = f.conclude(owner, f.start(owner))
		require.Equal(t, deploy.Reverted, target.State, target.Cause)
		require.Contains(t, target.Cause, others[0].Name)
		require.Equal(t, map[string]string{"node-a": "restored", "node-b": "restored", "node-c": "restored"}, outcomes(target))
		for _, n := range f.Nodes {
			f.api(n).runs("2")
		}

		t.Log("an operator rolls back to version 1")
		target = f.api(owner).ended(ask[deploy.Target](f.api(owner), http.MethodPost, "/v1/deploy/rollback", nil))
		require.Equal(t, deploy.Live, target.State, target.Cause)
		for _, n := range f.Nodes {
			f.api(n).runs("1")
		}
	})
}
