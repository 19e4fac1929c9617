// This file supports property tests whose random draws must reach certain cases.

package sample

import "pgregory.net/rapid"

// mostRounds limits how many rounds of random inputs the function Reaching tries. A case that occurs in one round of three is missed in about one of 10^17
// runs.
const mostRounds = 100

// Reaching checks a property with new random inputs until the function missing returns no cases, because any fixed number of inputs
// could miss a case by chance. The test fails at the property's first failure, or if a case is never reached.
func Reaching(t rapid.TB, property func(*rapid.T), missing func() []string) {
	t.Helper()
	for range mostRounds {
		if rapid.Check(t, property); t.Failed() || len(missing()) == 0 {
			return
		}
	}
	t.Fatalf("%d rounds of draws never reached %q", mostRounds, missing())
}

// Uncounted returns a function for Reaching's parameter missing. It lists the cases whose count is still zero.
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
