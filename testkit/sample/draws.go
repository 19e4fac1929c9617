// This file repeats a property test until its random inputs have covered all required cases.

package sample

import "pgregory.net/rapid"

// mostRounds is the maximum number of rounds of random inputs that [Reaching] tries. An input class
// that appears in a third of the rounds is missed with a probability of about 1 in 10^17.
const mostRounds = 100

// Reaching checks a property with random inputs until all required cases have occurred, since a fixed
// number of inputs could miss one by chance. The callback "missing" lists the cases that have not occurred
// yet. The test fails if the property fails, or if a case is still missing after mostRounds rounds.
func Reaching(t rapid.TB, property func(*rapid.T), missing func() []string) {
	t.Helper()
	for round := range mostRounds {
		// With a fixed seed, every round would draw the same inputs. Discarding some draws first gives it new ones.
		shifted := func(t *rapid.T) {
			for range round {
				rapid.Uint64().Draw(t, "discarded")
			}
			property(t)
		}
		if rapid.Check(t, shifted); t.Failed() || len(missing()) == 0 {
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
