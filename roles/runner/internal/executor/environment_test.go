// This test covers a job's environment variables.

package executor

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The environment must have no duplicate names, because shells and Go programs resolve them differently. A job must also
// not override the variable by which the agent finds its processes.
func TestJobEnvironmentVariablesHaveNoDuplicateNames(t *testing.T) {
	env := Environment(Task{
		Lease: "the-lease", Dir: "/job", Home: "/job/home",
		Env: map[string]string{"HOME": "/root", "PATH": "/bin", "FORGEYARD_LEASE": "another", "OWN": "a=b"},
	})
	values := map[string]string{}
	for _, kv := range env {
		name, value, _ := strings.Cut(kv, "=")
		require.NotContains(t, values, name)
		values[name] = value
	}
	require.Equal(t, "/root", values["HOME"])
	require.Equal(t, "/bin", values["PATH"])
	require.Equal(t, "the-lease", values["FORGEYARD_LEASE"])
	require.Equal(t, "a=b", values["OWN"])
	require.Equal(t, "/job", values["TMPDIR"])
}
