// This file makes a costly property test draw the same inputs in every run.

package sample

import (
	"flag"
	"strconv"
	"testing"
)

// Seeded makes rapid draw the same inputs in every run of a test: some under -short, and otherwise all. The flags
// -rapid.checks and -rapid.seed take precedence, and the seed 0 is a random one. The test must not be parallel.
func Seeded(t *testing.T, some, all int) {
	const shortDivisor = 5 // Under -short, rapid runs a fifth of its checks.
	defaults := map[string]string{"rapid.checks": strconv.Itoa(Count(some*shortDivisor, all)), "rapid.seed": "1", "rapid.nofailfile": "true"}
	flag.Visit(func(f *flag.Flag) { delete(defaults, f.Name) })
	for name, value := range defaults {
		f := flag.Lookup(name)
		set := func(value string) {
			if err := f.Value.Set(value); err != nil {
				t.Fatal(err)
			}
		}
		set(value)
		t.Cleanup(func() { set(f.DefValue) })
	}
}
