// This file defines the deployment status of one node.

package model

// NodeStatus holds a cluster member's report on its deployment state, or the error from requesting that report.
type NodeStatus struct {
	Member
	Report *Report `json:"report,omitempty"`
	Error  string  `json:"error,omitempty"`
}
