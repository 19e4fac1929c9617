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
	Site       StoreSite     `json:"site"` // the site of the daemon that responded
	Store      StoreSurvey   `json:"store"`
	Empty      bool          `json:"empty"` // the store has no marker file that names its owner
	Needed     bool          `json:"needed"`
	Done       bool          `json:"done"`
}

// StoreRecoveryRequest is the body of a request to recover the artifact store.
type StoreRecoveryRequest struct {
	Confirm   string `json:"confirm"`              // the cluster's id
	TakeStore bool   `json:"take_store,omitempty"` // take the store over even if daemons with another database use it
}

// StoreSite identifies a user of the artifact store: one database in one recovery generation.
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
	// TakeStore takes over the artifact store even if daemons with another database may still use it.
	TakeStore bool `json:"take_store,omitempty"`
}

// StoreSurvey describes who owns and uses the artifact store, as found before a recovery.
type StoreSurvey struct {
	Site    StoreSite      `json:"site,omitzero"`       // the owner that is recorded in the store
	InUseBy string         `json:"in_use_by,omitempty"` // a daemon that is using the store with another database, if there is one
	Highest fsm.Generation `json:"highest_generation"`  // the highest generation found in the store and at the publishers
	Notes   []string       `json:"notes,omitempty"`

	// Unanswered is set if the artifact store is readable, but the check whether it is still in use has failed.
	Unanswered error `json:"-"`
}

// Detail returns the text to append to a recovery's audit record if the recovery took over a store that other daemons were using.
func (s StoreSurvey) Detail() string {
	if s.InUseBy == "" {
		return ""
	}
	return "; the artifact store was taken from " + s.InUseBy + " of another site"
}
