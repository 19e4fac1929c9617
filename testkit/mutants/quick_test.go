//go:build e2e

// This file checks that the tests detect deliberately introduced bugs (mutants). It runs only the
// quickest ones, because each needs its own patched compilation.

package mutants

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestQuickMutantsAreKilled(t *testing.T) {
	lab, err := NewLab(t.Context(), t.TempDir())
	require.NoError(t, err)
	for _, c := range Quick() {
		t.Run(string(c.Mutant), func(t *testing.T) {
			trial, err := lab.Try(t.Context(), c)
			require.NoError(t, err)
			t.Logf("caught after %s: %s", trial.Planted.Took.Round(time.Millisecond), trial.Finding())
		})
	}
}
