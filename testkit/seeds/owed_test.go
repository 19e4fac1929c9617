// This file tests that testkit/record has a goal for every kind of fault and every effect.

package seeds

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/record"
)

func TestEveryFaultKindHasATargetCount(t *testing.T) {
	made, owed := []string{aSeed}, []string{}
	for _, kind := range slices.Concat(Kinds(), Effects()) {
		made = append(made, string(kind))
	}
	for _, c := range record.Owed() {
		if c.Suite == suite {
			owed = append(owed, c.Fault)
		}
	}
	require.ElementsMatch(t, made, owed)
}
