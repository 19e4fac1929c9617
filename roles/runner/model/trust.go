// The labels and the variable by which a job with stored secrets reaches a trusted agent.

package model

import "slices"

const (
	// FeatureStoredSecrets is the label of an agent that can ask its daemon for a job's secrets.
	FeatureStoredSecrets = "forgeyard:stored-secrets"
	// TrustedLabel is on the agents that an operator trusts, and on the jobs that need stored secrets.
	TrustedLabel = "@trusted"
	// SecretRightLabel is on every agent, and on the jobs of builds that have a right to secrets. A trusted agent takes no other job.
	SecretRightLabel = "@secret-right"

	storedVariable = "=stored-secrets"
)

// Admits reports whether an agent with these placement labels may take a job, if it carries the job's labels. It is
// the rule of forge.fits.
func Admits(agent, job []string) bool {
	return PoolOf(agent) == PoolOf(job) && (!slices.Contains(agent, TrustedLabel) || slices.Contains(job, SecretRightLabel))
}
