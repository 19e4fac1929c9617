// This file defines the deployment status of one node.

package model

// NodeStatus is a member with its report, or with the reason why there is none.
type NodeStatus struct {
	Member
	Report *Report `json:"report,omitempty"`
	Error  string  `json:"error,omitempty"`
}
