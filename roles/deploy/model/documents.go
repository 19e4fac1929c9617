// Package model defines the requests and responses of the deployment API.
package model

import (
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// Header holds the fields with which every API document begins.
type Header struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
}

// TargetDocument is one target (a request to make a bundle live) with its deployment and receipt.
type TargetDocument struct {
	Header
	Target
}

// ListDocument is a page of deployment requests (targets), newest first.
type ListDocument struct {
	Header
	Targets []Target `json:"deployments"`
	Next    string   `json:"next,omitempty"` // Next is the value to pass as the parameter "after" to get the next page.
}

// StatusDocument describes the live revision, any pending deployment, and the state of each node.
type StatusDocument struct {
	Header
	Live        *Target      `json:"live,omitempty"`
	Image       *Target      `json:"image,omitempty"` // the newest rolling deployment that went live
	Pending     *Target      `json:"pending,omitempty"`
	Coordinator string       `json:"coordinator,omitempty"` // name of the role's owner
	Epoch       fsm.Epoch    `json:"epoch,omitempty"`
	Warning     string       `json:"warning,omitempty"` // why nothing can be deployed
	Nodes       []NodeStatus `json:"nodes"`
}

// PlanDocument lists what deploying a bundle would change, and every reason why it would be refused.
type PlanDocument struct {
	Header
	bundle.Identity
	Live     bundle.Digest `json:"live_revision"`
	Image    bundle.Digest `json:"image,omitempty"` // the digest of the daemon binary; set only for a rolling deployment
	Changed  []string      `json:"changed_modules"`
	Nodes    int           `json:"nodes"`
	Problems []string      `json:"problems"`
}

// RollbackRequest is the body of the rollback routes.
type RollbackRequest struct {
	Empty bool `json:"empty,omitempty"` // Empty removes all modules instead of restoring the previous revision.
}

// ImageDocument identifies an uploaded daemon binary.
type ImageDocument struct {
	Header
	Image bundle.Digest `json:"image"`
	Size  int64         `json:"size"`
}

// DocsDocument lists the pages of the live docs catalog.
type DocsDocument struct {
	Header
	Pages []string `json:"pages"`
}
