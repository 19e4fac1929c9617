//go:build e2e

// This file tests that the quickest mutants are caught. Each needs a compilation with its patch.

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
