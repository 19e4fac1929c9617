// This file defines the requests that refill and delete a staging copy, and the progress that it shares with previews.

package model

// CopyState says what the daemon does with a staging copy or a preview.
type CopyState string

// These are the states.
const (
	CopyAbsent   CopyState = "absent"
	CopyStarting CopyState = "starting"
	CopyReady    CopyState = "ready"
	CopyErasing  CopyState = "erasing"
)

// CopyStatus says how far the daemon has come with the last request about a staging copy or a preview.
type CopyStatus struct {
	Name     string    `json:"name"`
	State    CopyState `json:"state"`
	Serial   int64     `json:"serial,omitempty"` // counts the requests for this name
	Doing    string    `json:"doing,omitempty"`
	Rollout  string    `json:"rollout,omitempty"` // the one that is in progress, or that has failed
	Failure  string    `json:"failure,omitempty"`
	Warnings []string  `json:"warnings,omitempty"`
}

// IsAtRest reports whether no step is left.
func (s CopyStatus) IsAtRest() bool { return s.State == CopyReady || s.State == CopyAbsent }

// StagingCopy is the state of a staging copy, which need not exist.
type StagingCopy struct {
	Meta
	CopyStatus
}

// RefillRequest gives environments with copy_of the versions of their originals, and those originals' newest backups.
type RefillRequest struct {
	// Copies lists each after those that it uses. The last is the application, which the path names.
	Copies []RefilledCopy `json:"copies"`
	// WithRedis fills a copy of Redis from its original's backup, instead of emptying it.
	WithRedis bool `json:"with_redis,omitempty"`
	// Host is preferred by copies that have no data yet, and must share a host.
	Host string `json:"host,omitempty"`
}

// RefilledCopy is one environment of a refill, with the variables that it gets as by env var.
type RefilledCopy struct {
	Name          string            `json:"name"`
	Set           map[string]string `json:"set,omitempty"`
	StoredSecrets []string          `json:"stored_secrets,omitempty"`
}

// CopyDeletion stops and deletes environments with copy_of.
type CopyDeletion struct {
	// Copies is ordered as in a RefillRequest. They need not exist.
	Copies []string `json:"copies"`
}
