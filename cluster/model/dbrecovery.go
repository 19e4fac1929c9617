// This file defines the API documents for recovering the database.

package model

import (
	"fmt"

	"github.com/forgeyard/forgeyard/fsm"
)

// DatabaseRecovery says what differs and what a recovery does, or has done.
type DatabaseRecovery struct {
	APIVersion string             `json:"apiVersion"`
	Kind       string             `json:"kind"`
	ClusterID  fsm.ClusterID      `json:"cluster_id"`
	Needed     bool               `json:"needed"`
	Reason     string             `json:"reason,omitempty"`
	Database   DatabaseInspection `json:"database"`
	Store      StoreSurvey        `json:"store"` // taken only when a recovery is needed
	From       fsm.Generation     `json:"from_generation"`
	To         fsm.Generation     `json:"to_generation"`
	Done       bool               `json:"done"`
	// MissingSecretKeys are the ids of keys that secrets in this database need, and that the daemon lacks.
	MissingSecretKeys []string `json:"missing_secret_keys,omitempty"`
}

// DatabaseRecoveryRequest is the body of a recovery.
type DatabaseRecoveryRequest struct {
	Confirm string `json:"confirm"` // the cluster's id
	StoreChoices
}

// Detail is the plan for the audit log.
func (p DatabaseRecovery) Detail() string {
	return fmt.Sprintf("generation %d -> %d; %d unfinished jobs; %s%s", p.From, p.To, p.Database.UnfinishedJobs, p.Reason, p.Store.Detail())
}
