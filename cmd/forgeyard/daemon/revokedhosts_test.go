// This file tests the doctor's advice about hosts with revoked certificates.

package daemon

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
)

func TestOldServerOfAMoveIsNotMistakenForItsSuccessor(t *testing.T) {
	var r revokedHosts
	r.refused("moved")
	r.refused("rotated")
	found := r.findings(t.Context(), func(context.Context) (diagnosis.Placement, error) {
		return diagnosis.Placement{Present: []string{"moved"}}, nil
	})
	require.Len(t, found, 2)
	require.Contains(t, found[0].Fix, "forgeyard fleet remove --here")
	require.NotContains(t, found[0].Summary, "locked out")
	require.Contains(t, found[1].Fix, "forgeyard fleet renew")
}
