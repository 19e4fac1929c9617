// This file appends events that are not about a run. They have a subject, such as "release/app/1.4.0".

package events

import (
	"encoding/json"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Append adds an event to the batch, so that the event commits together with the change that it reports. data must be nil or encode as
// a JSON object, to which Append adds the key "subject". After the commit, the caller should call Bus.Notify with the topic Happens.
func Append[T any](b *pgx.Batch, kind, subject string, data T) {
	text, err := json.Marshal(data)
	if err != nil || string(text) == "null" {
		text = []byte("{}")
	}
	b.Queue(`INSERT INTO forge.outbox (kind, data) VALUES ($1, $3::jsonb || jsonb_build_object('subject', $2::text))`, kind, subject, string(text))
}

// about reports whether the event's subject is the given one or lies below it. The empty subject matches every event.
func (e Event) about(subject string) bool {
	if subject == "" {
		return true
	}
	var data struct {
		Subject string `json:"subject"`
	}
	if json.Unmarshal(e.Data, &data) != nil {
		return false
	}
	return data.Subject == subject || strings.HasPrefix(data.Subject, strings.TrimSuffix(subject, "/")+"/")
}
