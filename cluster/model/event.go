// The document of the event streams.

package model

import (
	"encoding/json"
	"time"
)

// EventData is the data of an event.
type EventData struct {
	At     time.Time       `json:"at,omitzero"` // absent in the events resync and end
	Kind   string          `json:"kind"`
	Run    string          `json:"run,omitempty"`
	Job    string          `json:"job,omitempty"`    // its id
	Data   json.RawMessage `json:"data,omitempty"`   // depends on the kind
	Reason string          `json:"reason,omitempty"` // of a resync: why events are missing
}
