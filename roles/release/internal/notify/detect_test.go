// This file tests when an environment still counts as failing.

package notify

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/outcome"
)

func TestEnvironmentIsNotFixedWhileAProcessOrItsRequestsFail(t *testing.T) {
	with := func(h outcome.Host) troubledEnvironment {
		h.Present, h.Serving = true, "instance"
		return troubledEnvironment{Facts: outcome.Facts{Hosts: []outcome.Host{{Present: true}, h}}}
	}
	require.False(t, with(outcome.Host{Healthy: true}).fails())
	require.True(t, with(outcome.Host{}).fails())
	require.True(t, with(outcome.Host{Healthy: true, Restarts: 1}).fails(), "it is healthy between its crashes")
	require.True(t, troubledEnvironment{Erring: true}.fails())
}
