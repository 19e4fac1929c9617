// This file defines the API documents for listing and exporting coordination state.

package model

import "github.com/forgeyard/forgeyard/fsm"

// SnapshotList lists the Raft snapshots that one node has on disk.
type SnapshotList struct {
	APIVersion string           `json:"apiVersion"`
	Kind       string           `json:"kind"`
	Node       string           `json:"node"`
	Items      []StoredSnapshot `json:"items"`
}

// SnapshotExport is an export of the cluster's replicated state. The exported file holds only Content.
type SnapshotExport struct {
	APIVersion string             `json:"apiVersion"`
	Kind       string             `json:"kind"`
	ClusterID  fsm.ClusterID      `json:"cluster_id"`
	Generation fsm.Generation     `json:"generation"`
	Epoch      fsm.Epoch          `json:"epoch"`
	Feature    fsm.FeatureVersion `json:"feature_version"`
	Position
	SHA256  string `json:"sha256"`
	Content []byte `json:"content,omitempty"`
	// Current is true if a leader with a quorum confirmed the exported state after the request arrived. Otherwise the state may lack recent changes.
	Current bool `json:"current"`
}
