//go:build !chaos

// This file sets the size of TestStateMachineAgreesWithTheReferenceModel for ordinary test runs.

package fsm

import "testing"

// sequences is the number of command sequences that TestStateMachineAgreesWithTheReferenceModel generates.
const sequences = 500

// counted returns a function that does nothing, because only chaos runs are recorded.
func counted(*testing.T) func(int) { return func(int) {} }
