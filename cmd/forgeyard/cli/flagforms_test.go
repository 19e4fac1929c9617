// This file tests the flags that accept further forms.

package cli

import (
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
)

// Advice that repeats a command line would otherwise print --domain '[a.org,b.org]'.
func TestRepeatableFlagsKeepTheirSingleValues(t *testing.T) {
	ship, _, err := New(stubs()).Find([]string{"ship"})
	require.NoError(t, err)
	require.NoError(t, ship.ParseFlags([]string{"--domain", "a.org\nb.org", "--file", "one", "--file", "two,three"}))
	for name, want := range map[string][]string{"domain": {"a.org", "b.org"}, "file": {"one", "two,three"}} {
		list, ok := ship.Flag(name).Value.(pflag.SliceValue)
		require.True(t, ok, name)
		require.Equal(t, want, list.GetSlice())
	}
}
