// The recovery of the artifact store.

package model

import (
	"fmt"

	"github.com/forgeyard/forgeyard/fsm"
)

// StoreRecovery says whose the store is, and whether it has become this site's.
type StoreRecovery struct {
	APIVersion string        `json:"apiVersion"`
	Kind       string        `json:"kind"`
	ClusterID  fsm.ClusterID `json:"cluster_id"`
	Node       string        `json:"node"` // that looked at the store
	Site       StoreSite     `json:"site"` // this one
	Store      StoreSurvey   `json:"store"`
	Empty      bool          `json:"empty"` // the place has no marker
	Needed     bool          `json:"needed"`
	Done       bool          `json:"done"`
}

// StoreRecoveryRequest is the body of a recovery.
type StoreRecoveryRequest struct {
	Confirm   string `json:"confirm"`              // the cluster's id
	TakeStore bool   `json:"take_store,omitempty"` // although another site uses it
}

// StoreSite is a database in one generation.
type StoreSite struct {
	System     int64          `json:"system_identifier,string"`
	Database   string         `json:"database"`
	Generation fsm.Generation `json:"generation"`
}

func (s StoreSite) String() string {
	return fmt.Sprintf("database %.64q of PostgreSQL system %d in generation %d", s.Database, s.System, s.Generation)
}

// StoreChoices are the operator's word in a recovery.
type StoreChoices struct {
	Generation fsm.Generation `json:"generation,omitempty"` // 0: the next free one
	TakeStore  bool           `json:"take_store,omitempty"` // although another site may use it
}

// StoreSurvey is what a Surveyor found.
type StoreSurvey struct {
	Site    StoreSite      `json:"site,omitzero"`       // that the store names
	InUseBy string         `json:"in_use_by,omitempty"` // a daemon of another site
	Highest fsm.Generation `json:"highest_generation"`  // in the store and the publishers
	Notes   []string       `json:"notes,omitempty"`

	// Unanswered is why it is not known whether the store is in use, although it is readable.
	Unanswered error `json:"-"`
}

// Detail ends the audit record of a recovery that took a store in use.
func (s StoreSurvey) Detail() string {
	if s.InUseBy == "" {
		return ""
	}
	return "; the artifact store was taken from " + s.InUseBy + " of another site"
}
