// This file checks that the daemon promises what the keeper's receiver keeps.

package data

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func TestProtocolStatesTheLossOfTheReceiver(t *testing.T) {
	require.Equal(t, pglog.MaxLoss, wire.MaxLogLoss)
}
