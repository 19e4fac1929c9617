// This file tests that the crash route exists only for test harnesses.

package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
)

func TestCrashRouteExistsOnlyIfCrashesAreAllowed(t *testing.T) {
	require.Empty(t, crashRoutes(actors.Config{}, nil))
	require.Len(t, crashRoutes(actors.Config{AllowCrash: true}, nil), 1)
}
