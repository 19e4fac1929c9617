// This file defines which jobs of a build need a trusted agent, and the labels and variables that route them to one.

package model

import "slices"

const (
	// FeatureStoredSecrets is the label of an agent that can ask its daemon for a job's secrets.
	FeatureStoredSecrets = "forgeyard:stored-secrets"
	// TrustedLabel is the label of the agents that an operator trusts, and of the jobs that only those agents may run.
	TrustedLabel = "@trusted"
	// SecretRightLabel marks the jobs of builds that may use secrets. Every agent has this label, and a trusted agent runs only jobs that have it.
	SecretRightLabel = "@secret-right"

	storedVariable = "=stored-secrets"
)

// Admits reports whether the pool and trust labels of an agent allow it to run a job. It assumes that the agent has the
// job's other labels, and mirrors the SQL function forge.fits.
func Admits(agent, job []string) bool {
	return PoolOf(agent) == PoolOf(job) && (!slices.Contains(agent, TrustedLabel) || slices.Contains(job, SecretRightLabel))
}

// Protection says what a build releases, and how strictly its protected jobs are restricted to trusted agents. A job is
// protected if it uses a stored secret, if its output is released, or if its output reaches such a job through needs.
// With the zero value, only the jobs that use a stored secret need a trusted agent.
type Protection struct {
	Released []string // the jobs whose outputs are released
	Prefer   bool     // if true, a job that should run on a trusted agent waits for one, provided that some trusted agent could run it
	Require  bool     // if true, a job that should run on a trusted agent always waits for one, even if no existing trusted agent could run it
}

// SeparateCaches appends token to the cache scopes in a job's variables. An agent gets a new token
// each time it becomes trusted, so it never reuses a cache from when it was untrusted.
func SeparateCaches(env map[string]string, token string) {
	for _, name := range []string{cacheScopeVariable, cacheFallbackVariable} {
		if env[name] != "" && token != "" {
			env[name] += " " + token
		}
	}
}
