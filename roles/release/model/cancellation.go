// This file says how a promotion came to be cancelled.

package model

import (
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// Cancellation is the way in which a promotion has reached the state Cancelled.
type Cancellation string

// These are the values of Cancellation.
const (
	Withdrawn Cancellation = "Withdrawn" // by somebody who may promote
	Rejected  Cancellation = "Rejected"  // by an approver
	Replaced  Cancellation = "Replaced"  // by the request of another promotion
)

// Status returns the promotion's state as people read it, which tells the ways of a cancellation apart.
func (p Promotion) Status() string {
	if p.Cancellation != "" {
		return string(p.Cancellation)
	}
	return string(p.State)
}

// Ending says who has cancelled the promotion and for what, or why it has failed. Otherwise it returns "".
func (p Promotion) Ending() string {
	by := access.Person(p.CancelledBy)
	switch p.Cancellation {
	case Withdrawn:
		return "withdrawn by " + by
	case Rejected: // The reason is the word rejected, followed by what the approver has written.
		return "rejected by " + by + strings.TrimPrefix(p.Reason, "rejected")
	case Replaced:
		return "replaced by the promotion of " + p.ReplacedBy.Version + ", which " + by + " has requested"
	}
	return p.Reason
}

// Successor is the promotion that has replaced another one.
type Successor struct {
	ID      string `json:"id"`
	Version string `json:"version"`
}
