//go:build !chaos

// This file sets the size of TestStateMachineAgreesWithTheReferenceModel for ordinary test runs.

package fsm

import "testing"

// sequences is the number of command sequences that TestStateMachineAgreesWithTheReferenceModel generates.
const sequences = 500

// counted returns a no-op, because counts are recorded only in chaos runs.
func counted(*testing.T) func(int) { return func(int) {} }
