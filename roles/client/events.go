// This file reads server-sent events, and resumes at another daemon without losing or repeating any.

package client

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	eventQuiet = 40 * time.Second // the stream's idle timeout; daemons send a heartbeat every 15 s
	maxEvent   = 1 << 20          // the size limit of one line, in bytes
	endEvent   = "end"            // endEvent is the event kind that a daemon sends after the last event of the requested history.
)

// Event is one server-sent event with data.
type Event struct {
	ID   string // the cursor from which to resume after this event
	Kind string
	Data []byte
}

// Events describes a stream of events, which is read from a cursor.
type Events struct {
	Path     string
	Subject  string // selects the events about this subject or anything below it; "" selects all
	After    string // the cursor, which advances as events are read; if empty, the daemon chooses the start
	Patience time.Duration
	Past     bool              // read only past events, and stop when the daemon marks their end
	Opened   func() error      // optional; called when a daemon begins to answer, and ends the stream if it fails
	Each     func(Event) error // called for each event; an error ends the stream
}

// Events reads events until ctx is done, the daemons refuse permanently, or Each fails. If Past is set, it also stops
// after the last past event.
func (c *Client) Events(ctx context.Context, s *Events) error {
	quiet := eventQuiet
	if s.Past { // Use a shorter idle timeout when reading only past events. They arrive back to back, so silence means that the daemon is hung.
		quiet = ReadTimeout
	}
	return c.Follow(ctx, Stream{Quiet: quiet, Patience: s.Patience, Request: s.request, Read: s.read})
}

func (s *Events) request() (string, url.Values, http.Header) {
	h := http.Header{"Accept": {"text/event-stream"}}
	if s.After != "" {
		h.Set("Last-Event-Id", s.After)
	}
	q := query("subject", s.Subject)
	if s.Past {
		q.Set("follow", "false")
	}
	return s.Path, q, h
}

// read parses events as the HTML standard specifies. A truncated event is not dispatched, and does not advance the
// cursor.
func (s *Events) read(_ *http.Response, r io.Reader) error {
	if s.Opened != nil {
		if err := s.Opened(); err != nil {
			return err
		}
	}
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, 4096), maxEvent)
	var e Event
	id := s.After
	for lines.Scan() {
		line := lines.Text()
		if line == "" {
			s.After = id
			if s.Past && e.Kind == endEvent {
				return nil
			}
			if e.Data != nil {
				e.ID = id
				if err := s.Each(e); err != nil {
					return err
				}
			}
			e = Event{}
			continue
		}
		field, value, _ := strings.Cut(line, ":")
		value = strings.TrimPrefix(value, " ")
		switch field {
		case "id":
			id = value
		case "event":
			e.Kind = value
		case "data":
			if e.Data != nil {
				e.Data = append(e.Data, '\n')
			}
			e.Data = append(e.Data, value...)
			if e.Data == nil {
				e.Data = []byte{}
			}
		}
	}
	if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) {
		return err
	} else if err != nil {
		return &brokenError{err}
	}
	return Broken("the daemon ended the stream") // the stream closed without an end event
}
