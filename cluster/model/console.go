// This file defines the API documents of the console's sign-in links.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// ConsoleLinkRequest asks for a sign-in link.
type ConsoleLinkRequest struct {
	ReadOnly bool `json:"read_only,omitempty"`
}

// ConsoleLink is a sign-in link for the console. Anyone who opens URL before Expires is signed in, on any daemon.
type ConsoleLink struct {
	APIVersion  string              `json:"apiVersion"`
	Kind        string              `json:"kind"`
	URL         string              `json:"url"`
	Expires     time.Time           `json:"expires_at"`
	SessionEnds time.Time           `json:"session_ends_at"`
	Permissions []access.Permission `json:"permissions"`
}
