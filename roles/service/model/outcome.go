// The outcome of a version in an environment, as builds and promotions show it.

package model

// Fate is what has become of a version in one environment.
type Fate string

// The outcomes.
const (
	FateNone       Fate = "none"        // no rollout of it has been requested
	FateDeploying  Fate = "deploying"   // its rollout waits or runs, or its hosts are switching
	FateLive       Fate = "live"        // every present host serves it
	FateLagging    Fate = "lagging"     // it was decided minutes ago, and some present host does not serve it
	FateSuperseded Fate = "superseded"  // it was live until another version was deployed
	FateStopped    Fate = "stopped"     // it was live until the environment was stopped
	FateSkipped    Fate = "skipped"     // a newer request came before its rollout began
	FateReverted   Fate = "reverted"    // its rollout was reverted, refused or aborted
	FateRolledBack Fate = "rolled_back" // it was live until a rollback
	FateFailed     Fate = "failed"      // it has failed its watch and was not rolled back, as a first deployment cannot be
)

// Bad reports whether the version has failed there.
func (f Fate) Bad() bool {
	return f == FateReverted || f == FateRolledBack || f == FateLagging || f == FateFailed
}

// Outcome says what has become of one version in one environment.
type Outcome struct {
	Environment string `json:"environment"`
	Fate        Fate   `json:"outcome"`
	Reason      string `json:"reason,omitempty"`
	Rollout     string `json:"rollout,omitempty"`
	Watched     bool   `json:"watched,omitempty"` // it has been live through its watch, or until a newer version was
	Retried     bool   `json:"retried,omitempty"` // it was reverted through no fault of its own, and follow tries it again
	Follows     string `json:"follows,omitempty"` // the environment's channel
}
