// This file tests that testkit/record specifies a required count for every kind of fault, and for every effect that faults should cause.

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
