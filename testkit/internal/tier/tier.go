// Package tier tells a test which make target is running it.
package tier

import "os"

// Tier names a make target that runs only a subset of the tests or test cases.
type Tier string

// These are the test tiers. A test run outside these tiers skips nothing.
const (
	Test Tier = "test" // make test and make race
	Core Tier = "core"
)

// Current returns the test tier that $FORGEYARD_TEST_TIER selects, or "" if the variable is unset.
func Current() Tier { return Tier(os.Getenv("FORGEYARD_TEST_TIER")) }
