// This file supports property tests whose random draws must reach certain cases.

package sample

import "pgregory.net/rapid"

// mostRounds limits how many rounds of random inputs [Reaching] tries. If a case occurs in one round
// out of three, the chance of missing it is about 1 in 10^17.
const mostRounds = 100

// Reaching repeatedly checks a property with new random inputs, until the callback `missing` reports that all cases are covered. A
// fixed number of inputs could miss a case by chance. The test fails at the property's first failure, or if a case is never covered.
func Reaching(t rapid.TB, property func(*rapid.T), missing func() []string) {
	t.Helper()
	for range mostRounds {
		if rapid.Check(t, property); t.Failed() || len(missing()) == 0 {
			return
		}
	}
	t.Fatalf("%d rounds of draws never reached %q", mostRounds, missing())
}

// Uncounted returns a function that lists the cases whose count is still zero. Pass it to Reaching as the parameter "missing".
func Uncounted(counts map[string]int, cases ...string) func() []string {
	return func() (missing []string) {
		for _, name := range cases {
			if counts[name] == 0 {
				missing = append(missing, name)
			}
		}
		return missing
	}
}
