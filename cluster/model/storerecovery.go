// This file defines the API documents for recovering the artifact store.

package model

import (
	"fmt"

	"github.com/forgeyard/forgeyard/fsm"
)

// StoreRecovery reports which site owns the artifact store, and whether this site has taken the store over. A site is a set of daemons with their database,
// in one recovery generation.
type StoreRecovery struct {
	APIVersion string        `json:"apiVersion"`
	Kind       string        `json:"kind"`
	ClusterID  fsm.ClusterID `json:"cluster_id"`
	Node       string        `json:"node"` // the node that examined the store
	Site       StoreSite     `json:"site"` // the database and generation that the responding daemon uses
	Store      StoreSurvey   `json:"store"`
	Empty      bool          `json:"empty"` // the store has no marker file that names its owner
	Needed     bool          `json:"needed"`
	Done       bool          `json:"done"`
}

// StoreRecoveryRequest is the body of a request to recover the artifact store.
type StoreRecoveryRequest struct {
	Confirm string `json:"confirm"` // the cluster's id
	// TakeStore takes ownership of the artifact store, even if it is in use by daemons that have a different database.
	TakeStore bool `json:"take_store,omitempty"`
}

// StoreSite identifies one copy of a fleet that uses the artifact store, by its PostgreSQL database and its recovery generation.
type StoreSite struct {
	System     int64          `json:"system_identifier,string"`
	Database   string         `json:"database"`
	Generation fsm.Generation `json:"generation"`
}

func (s StoreSite) String() string {
	return fmt.Sprintf("database %.64q of PostgreSQL system %d in generation %d", s.Database, s.System, s.Generation)
}

// StoreChoices holds the operator's decisions for a recovery.
type StoreChoices struct {
	Generation fsm.Generation `json:"generation,omitempty"` // 0 selects the next free generation
	// TakeStore makes the recovered fleet the owner of the artifact store, even if daemons with a different database may still be using it.
	TakeStore bool `json:"take_store,omitempty"`
}

// StoreSurvey describes who owns and uses the artifact store, as found before a recovery.
type StoreSurvey struct {
	Site StoreSite `json:"site,omitzero"` // the owner that is recorded in the store
	// InUseBy names a daemon that uses this artifact store but has a different database. It is empty if there is none.
	InUseBy string         `json:"in_use_by,omitempty"`
	Highest fsm.Generation `json:"highest_generation"` // the highest generation found in the store and at the publishers
	Notes   []string       `json:"notes,omitempty"`

	// Unanswered is the error from checking whether a running cluster still uses the artifact store. It is set only if the store itself is readable.
	Unanswered error `json:"-"`
}

// Detail returns a suffix for a recovery's audit record, which says from which daemons the artifact
// store was taken over. It returns "" if no other daemons were using the store.
func (s StoreSurvey) Detail() string {
	if s.InUseBy == "" {
		return ""
	}
	return "; the artifact store was taken from " + s.InUseBy + " of another site"
}
