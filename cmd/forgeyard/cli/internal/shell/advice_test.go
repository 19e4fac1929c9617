// This file tests that the commands suggested in messages act on the fleet that the user has selected.

package shell

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSuggestedCommandsKeepTheEndpointFlagOfANonDefaultFleet(t *testing.T) {
	const advice = "run: forgeyard env stop shop/production; see forgeyard explain"
	for variable, want := range map[string]string{
		"https://10.0.0.1:7480":                       "run: forgeyard --endpoint 'https://10.0.0.2:7480' env stop shop/production; see forgeyard explain",
		"https://10.0.0.1:7480,https://10.0.0.2:7480": advice,
	} {
		a := &App{endpoints: []string{"https://10.0.0.2:7480"}}
		a.IO.Environ = []string{"FORGEYARD_ENDPOINTS=" + variable}
		require.Equal(t, want, a.Advice(advice))
	}
}
