// This file tests the version that a binary reports, however it was built.

package cli

import (
	"runtime/debug"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestForgeyardVersionComesFromTheModuleTagOrTheCommit(t *testing.T) {
	const pseudo = "v0.0.0-20261225120000-0123456789ab"
	for _, c := range []struct{ linked, module, version, commit string }{
		{"", pseudo, "0.14.0+0123456789ab", "0123456789ab"},
		{"", "v1.2.0", "v1.2.0", "unknown commit"},
		{"0.14.0+abcdef012345", "(devel)", "0.14.0+abcdef012345", "abcdef012345"},
		{"", "(devel)", "0.14.0", "unknown commit"},
	} {
		v := describeBuild(c.linked, &debug.BuildInfo{Main: debug.Module{Version: c.module}})
		require.Equal(t, []string{c.version, c.commit}, []string{v.Version, v.Commit})
	}
}
