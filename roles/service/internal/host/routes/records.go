// This file defines the log lines that the proxy records, and the bounded queue in which they wait in both the proxy and the keeper.

package routes

import (
	"bytes"
	"fmt"
)

const (
	// MaxBacklog is the capacity of a Backlog, in bytes of request log lines.
	MaxBacklog = 4 << 20
	// MaxRecord limits the request log lines in one Record, in bytes, so that the Record fits into an Event.
	MaxRecord = 64 << 10
	maxNotes  = 40
)

// Record is a batch of the request log lines and notes that the proxy has recorded for one environment.
type Record struct {
	Requests []byte `json:"requests,omitempty"` // whole lines, each a model.Request
	Notes    []Note `json:"notes,omitempty"`
}

// Note is a message from the proxy that is added to an environment's log.
type Note struct {
	Version string `json:"version"`
	Text    string `json:"text"`
}

// Backlog holds records until they are written. It drops them when it is full, so recording never blocks a request.
// It is not safe for concurrent use.
type Backlog struct {
	waiting Record
	dropped int // the number of request log lines that were dropped
}

// Add copies a record into the backlog.
func (b *Backlog) Add(r Record) {
	if len(b.waiting.Requests) < MaxBacklog {
		b.waiting.Requests = append(b.waiting.Requests, r.Requests...)
	} else {
		b.dropped += bytes.Count(r.Requests, []byte("\n"))
	}
	if len(b.waiting.Notes) < maxNotes {
		b.waiting.Notes = append(b.waiting.Notes, r.Notes...)
	}
}

// Take removes and returns the backlog's records. If request log lines were dropped, it adds a note
// about that, which is attributed to the given version of the service.
func (b *Backlog) Take(version string) (records []Record) {
	all, dropped := b.waiting, b.dropped
	b.waiting, b.dropped = Record{Requests: make([]byte, 0, min(len(all.Requests), MaxRecord))}, 0
	if dropped > 0 {
		text := fmt.Sprintf("%d requests are missing in the request log, because it could not be written fast enough", dropped)
		all.Notes = append(all.Notes, Note{version, text})
	}
	for _, note := range all.Notes {
		records = append(records, Record{Notes: []Note{note}})
	}
	for rest := all.Requests; len(rest) > 0; {
		n := bytes.LastIndexByte(rest[:min(len(rest), MaxRecord)], '\n') + 1
		records, rest = append(records, Record{Requests: rest[:n]}), rest[n:]
	}
	return records
}
