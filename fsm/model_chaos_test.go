//go:build chaos

// This file applies only to chaos runs. It sets how extensively the state machine is compared with the
// reference model, and adds that count to the run's statistics.

package fsm

import (
	"testing"

	"github.com/forgeyard/forgeyard/testkit/record"
)

// sequences is the number of command sequences that TestStateMachineAgreesWithTheReferenceModel generates.
const sequences = 10_000

// counted adds a suite to the report of chaos runs, and returns a function that records how many command sequences the suite ran.
func counted(t *testing.T) func(resumed int) {
	t.Helper()
	counts := record.Begin(t, "models")
	return func(resumed int) { counts.Add("a sequence with a restore in it", resumed) }
}
