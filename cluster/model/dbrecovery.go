// This file defines the API documents for recovering the database.

package model

import (
	"fmt"

	"github.com/forgeyard/forgeyard/fsm"
)

// DatabaseRecovery describes how the database differs from what the cluster expects, and what a recovery will do or has done.
type DatabaseRecovery struct {
	APIVersion string             `json:"apiVersion"`
	Kind       string             `json:"kind"`
	ClusterID  fsm.ClusterID      `json:"cluster_id"`
	Needed     bool               `json:"needed"`
	Reason     string             `json:"reason,omitempty"`
	Database   DatabaseInspection `json:"database"`
	Store      StoreSurvey        `json:"store"` // the state of the artifact store; it is examined only if a recovery is needed
	From       fsm.Generation     `json:"from_generation"`
	To         fsm.Generation     `json:"to_generation"`
	Done       bool               `json:"done"`
	// MissingSecretKeys lists the ids of the encryption keys that the daemon would need to decrypt this database's secrets, but does not have.
	MissingSecretKeys []string `json:"missing_secret_keys,omitempty"`
}

// DatabaseRecoveryRequest is the body of a request to recover the database.
type DatabaseRecoveryRequest struct {
	Confirm string `json:"confirm"` // must be the cluster's id, to confirm the request
	StoreChoices
}

// Detail describes the recovery's plan for the audit log.
func (p DatabaseRecovery) Detail() string {
	return fmt.Sprintf("generation %d -> %d; %d unfinished jobs; %s%s", p.From, p.To, p.Database.UnfinishedJobs, p.Reason, p.Store.Detail())
}
