// This file defines the API document that the event streams send.

package model

import (
	"encoding/json"
	"time"
)

// EventData is the data of an event.
type EventData struct {
	At     time.Time       `json:"at,omitzero"` // absent in "resync" and "end" events
	Kind   string          `json:"kind"`
	Run    string          `json:"run,omitempty"`
	Job    string          `json:"job,omitempty"`    // the job's id
	Data   json.RawMessage `json:"data,omitempty"`   // depends on the kind
	Reason string          `json:"reason,omitempty"` // in a resync event, why events are missing
}
