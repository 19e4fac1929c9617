// This file defines which jobs of a build need a trusted agent, and the labels and variables that route them to one.

package model

import "slices"

const (
	// FeatureStoredSecrets is the label of an agent that can ask its daemon for a job's secrets.
	FeatureStoredSecrets = "forgeyard:stored-secrets"
	// TrustedLabel is the label of the agents that an operator trusts, and of the jobs that only those agents may run.
	TrustedLabel = "@trusted"
	// SecretRightLabel is added to each job of a build that may use secrets. A trusted agent runs only
	// jobs with this label. The label excludes no agent, because every agent has it.
	SecretRightLabel = "@secret-right"

	storedVariable = "=stored-secrets"
)

// Admits reports whether an agent may run a job, given the labels of both. It checks only the pool and
// trust labels, and assumes that the others match. It mirrors the SQL function forge.fits.
func Admits(agent, job []string) bool {
	return PoolOf(agent) == PoolOf(job) && (!slices.Contains(agent, TrustedLabel) || slices.Contains(job, SecretRightLabel))
}

// Protection says which jobs of a build should run on trusted agents, and how strictly that is enforced. A job
// is protected if it uses a stored secret or its output is released. So is any job whose output reaches a
// protected job through `needs`. With the zero value, only jobs that use a stored secret need a trusted agent.
type Protection struct {
	Released []string // the jobs whose outputs are released
	Prefer   bool     // if true, a job that should run on a trusted agent waits for one, provided that some trusted agent could run it
	Require  bool     // Require makes a job that needs a trusted agent wait for one, even if none of the existing trusted agents could run it.
}

// SeparateCaches appends the agent's token to the cache scope names in a job's variables, so that each token has its own caches.
// An agent gets a new token each time it becomes trusted. It therefore never reuses a cache that it wrote while untrusted.
func SeparateCaches(env map[string]string, token string) {
	for _, name := range []string{cacheScopeVariable, cacheFallbackVariable} {
		if env[name] != "" && token != "" {
			env[name] += " " + token
		}
	}
}
