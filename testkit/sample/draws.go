// This file supports property tests whose random draws must reach certain cases.

package sample

import "pgregory.net/rapid"

// mostRounds limits the rounds of Reaching. A case that occurs in one round of three is missed in about one of 10^17
// runs.
const mostRounds = 100

// Reaching checks a property with new random draws until missing returns no cases. Any fixed number of draws can miss a
// case by chance. The test fails with the property's first failure, or if a case is never reached.
func Reaching(t rapid.TB, property func(*rapid.T), missing func() []string) {
	t.Helper()
	for range mostRounds {
		if rapid.Check(t, property); t.Failed() || len(missing()) == 0 {
			return
		}
	}
	t.Fatalf("%d rounds of draws never reached %q", mostRounds, missing())
}

// Uncounted returns the missing argument of Reaching for a property that counts its cases by name.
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
