// This file defines the outcome of a version in an environment, as builds and promotions show it.

package model

// Fate says what has happened to a version in one environment.
type Fate string

// These constants say what has become of a release version in an environment.
const (
	FateNone       Fate = "none"        // no rollout of the version has been requested
	FateDeploying  Fate = "deploying"   // the version's rollout is queued or running, or hosts are switching
	FateLive       Fate = "live"        // every connected host serves it
	FateLagging    Fate = "lagging"     // it went live minutes ago, but a connected host does not serve it yet
	FateSuperseded Fate = "superseded"  // it was live until another version was deployed
	FateStopped    Fate = "stopped"     // it was live until the environment was stopped
	FateSkipped    Fate = "skipped"     // a newer request arrived before its rollout began
	FateReverted   Fate = "reverted"    // its rollout was reverted, refused or aborted
	FateRolledBack Fate = "rolled_back" // it was live until a rollback
	FateFailed     Fate = "failed"      // it failed soon after going live and was not rolled back, as happens when there is no earlier version
)

// Bad reports whether the version has failed in the environment.
func (f Fate) Bad() bool {
	return f == FateReverted || f == FateRolledBack || f == FateLagging || f == FateFailed
}

// Outcome describes what has happened to one version in one environment.
type Outcome struct {
	Environment string `json:"environment"`
	Fate        Fate   `json:"outcome"`
	Reason      string `json:"reason,omitempty"`
	Rollout     string `json:"rollout,omitempty"`
	// Watched is true if the version survived its watch period. That includes a watch that was cut short because a newer version went live.
	Watched bool `json:"watched,omitempty"`
	// Retried is true if the rollout was reverted for a reason unrelated to the release. An environment
	// that follows the channel then deploys the release again.
	Retried bool   `json:"retried,omitempty"`
	Follows string `json:"follows,omitempty"` // the release channel that the environment deploys from
	// Undone is true if an undo has taken the version's migration back, and nobody has made it live again.
	Undone bool `json:"undone,omitempty"`
}
