// Package tier tells a test which make target is running it.
package tier

import "os"

// Tier is a make target that leaves out tests or their cases.
type Tier string

// These are the tiers. Every other way to run a test leaves nothing out.
const (
	Test Tier = "test"
	Race Tier = "race"
	Core Tier = "core"
)

// Current returns the tier that is running, or "" if there is none.
func Current() Tier { return Tier(os.Getenv("FORGEYARD_TEST_TIER")) }
