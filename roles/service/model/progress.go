// This file determines a host's progress in a rollout, as the CLI and the console show it.

package model

import "slices"

// Reached returns the last step that host h reached in the rollout. A host that failed and reverted
// reports no step, so Reached infers one from the phase before the revert.
func (r Rollout) Reached(h HostStatus) Step {
	i := slices.IndexFunc(r.Phases, func(p PhaseStart) bool { return p.Phase == Revert })
	if h.Step != NoStep || i < 1 || slices.Contains(r.Absent, h.Name) {
		return h.Step
	}
	return map[Phase]Step{Prepare: Staged, Before: Prepared, Canary: Ready, Soak: Ready, Apply: Ready, Verify: Applied, Commit: Verified}[r.Phases[i-1].Phase]
}
