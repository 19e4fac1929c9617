// This file tests that the gateway's loop is reported as stalled when it hangs.

package gateway

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/treetest"
)

func TestHungGatewayLoopIsReportedAsStalled(t *testing.T) {
	g := New(Config{Bus: events.NewBus()})
	g.mu.Lock()
	backend, err := local.Open(local.Config{})
	require.NoError(t, err)
	defer backend.Close()
	treetest.RequireStall(t, backend, g.Run, "", g.mu.Unlock)
}
