// Crash routes exist for a harness only.

package daemon

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
)

func TestCrashRoutesNeedPermission(t *testing.T) {
	require.Empty(t, crashRoutes(actors.Config{}, nil))
	require.Len(t, crashRoutes(actors.Config{AllowCrash: true}, nil), 1)
}
