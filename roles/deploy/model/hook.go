// This file defines the response to a webhook.

package model

import (
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

// HookResult is the response of a hook.
type HookResult struct {
	Message  string        `json:"message,omitempty"`
	Run      string        `json:"run,omitempty"` // id of the run that the delivery started
	Revision bundle.Digest `json:"revision"`      // the revision of the module that answered
}
