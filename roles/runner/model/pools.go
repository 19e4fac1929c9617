// This file restricts which agents, caches and concurrency groups a run may use. The restrictions override the run's own specification.

package model

import (
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// These reserved labels store a job's Confinement. No user, agent or policy module can set a label that contains "@".
const (
	poolLabelPrefix = "@pool="
	NoSecretsLabel  = "@no-secrets"
)

// PoolNameRule describes the names that ValidPool takes.
const PoolNameRule = "use 1 to 48 lower-case letters, digits, '.', '_' and '-', starting with a letter or digit"

var poolName = lazyregexp.New(`^[a-z0-9][a-z0-9._-]{0,47}$`)

// ValidPool reports whether s may name a pool.
func ValidPool(s string) bool { return poolName.MatchString(s) }

// Confinement restricts a run's jobs to certain agents, caches and groups. The zero value allows every agent that is in
// no pool.
type Confinement struct {
	Pool      string `json:"pool,omitempty"`       // restricts the job to the agents of this pool
	NoSecrets bool   `json:"no_secrets,omitempty"` // restricts the job to agents that hold no secrets

	CacheScope    string `json:"cache_scope,omitempty"`    // the namespace, such as a branch, whose caches the jobs read and write
	CacheFallback string `json:"cache_fallback,omitempty"` // a namespace whose caches the jobs may copy if their own are empty
	GroupScope    string `json:"group_scope,omitempty"`    // the namespace of the run's concurrency group
}

// Apply returns a copy of the run with c's restrictions, such as its agent pool, encoded in the jobs'
// labels and variables. The result is only for storage, and would not pass validation as a request.
func (c Confinement) Apply(s RunSpec) RunSpec {
	var labels []string
	if c.Pool != "" {
		labels = append(labels, PoolLabel(c.Pool))
	}
	if c.NoSecrets {
		labels = append(labels, NoSecretsLabel)
	}
	s.Jobs = slices.Clone(s.Jobs)
	images := s.imageUsers()
	for i := range s.Jobs {
		j := &s.Jobs[i]
		j.Labels = slices.Concat(j.Labels, labels)
		if len(j.Cache) > 0 || images[j.Name] {
			own := j.Env
			j.Env = map[string]string{cacheScopeVariable: c.CacheScope, cacheFallbackVariable: c.CacheFallback}
			maps.Copy(j.Env, own)
		}
		if images[j.Name] {
			j.Labels, j.Env[jobNameVariable] = append(j.Labels, FeatureImages), j.Name
		}
	}
	return s
}

// PoolLabel returns the label that represents an agent pool in the database.
func PoolLabel(pool string) string { return poolLabelPrefix + pool }

// PoolOf returns the pool among stored labels, or "" if there is none.
func PoolOf(labels []string) string {
	for _, l := range labels {
		if pool, ok := strings.CutPrefix(l, poolLabelPrefix); ok {
			return pool
		}
	}
	return ""
}

// PoolRequest is the body of POST /v1/agents/{id}/pool.
type PoolRequest struct {
	Pool string `json:"pool"` // empty for no pool
}

// PoolDocument is the response to a PoolRequest.
type PoolDocument struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Agent      string `json:"agent"`
	Pool       string `json:"pool"`
	Known      bool   `json:"known"` // the agent has connected before
}
