// When the installer does without ssh, and the real scripts on machines that are directories.

package machine

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

func TestNameThatSSHRedirectsIsNotThisMachine(t *testing.T) {
	for settings, want := range map[string]bool{
		"user root\nhostname localhost\nport 22\n":     true,
		"hostname localhost\nport 2222\n":              false,
		"hostname vm\nport 22\n":                       false,
		"hostname localhost\nport 22\nproxyjump far\n": false,
		"": false,
	} {
		require.Equal(t, want, connectsDirectly(settings, "localhost"), settings)
	}
	require.True(t, setup.IsThisMachine(t.Context(), "127.0.1.1"))
	require.False(t, setup.IsThisMachine(t.Context(), "203.0.113.77"))
}
