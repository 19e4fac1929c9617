// This file serves the outbox as server-sent events. A client can leave the stream on one daemon and resume it on another.

package events

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// The limits and intervals of streams.
const (
	MaxClients = 1000                   // the maximum number of event streams on one daemon
	heartbeat  = 15 * time.Second       // how often an idle stream sends a heartbeat, which advances the client's cursor
	batch      = 256                    // events written before a flush
	heldPoll   = 250 * time.Millisecond // This is how often a stream with follow=false polls for events that exist but cannot be read yet.
)

// ErrTooManyClients (FY-EVENT-001) means that this daemon serves MaxClients streams already.
var ErrTooManyClients = &access.Fault{
	Status: http.StatusServiceUnavailable, Code: "FY-EVENT-001", Message: fmt.Sprintf("this daemon serves %d event streams already", MaxClients),
	Hint: "read the events from another daemon",
}

// The kinds of event that the stream itself generates.
const (
	kindResync = "resync" // events were lost, so the client must reload its state and continue from here
	kindEnd    = "end"    // with follow=false: all events that existed when the stream began have been sent
)

// message is the data of one event on the wire.
type message struct {
	At   time.Time       `json:"at"`
	Kind string          `json:"kind"`
	Run  string          `json:"run,omitempty"`
	Job  string          `json:"job,omitempty"`
	Data json.RawMessage `json:"data,omitempty"`
}

// These describe the routes' parameters in the API reference.
var (
	cursorParameter    = access.Query[string]("after", "Resume after the event with this id.")
	pastParameter      = access.Query[bool]("follow", "If false, send only the events so far, and then an event of kind end.")
	subjectParameter   = access.Query[string]("subject", "Only events about this subject, or about a subject below it.")
	lastEventParameter = access.Header("Last-Event-ID", "Resume after the event with this id. It takes precedence over the parameter after.")
)

// Routes returns the two event streams. GET /v1/events sends only new events, unless Last-Event-ID or ?after gives a cursor.
// GET /v1/runs/{id}/events starts with the run's stored events. With ?follow=false, a stream sends the events committed before
// the request, and then an "end" event. ?subject= selects the events whose subject is the given one or is nested under it.
func Routes(h *Hub) []access.Route {
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: "/v1/events", Permission: access.RunRead, Stream: true, Handler: handler(h, Head),
			Doc: &access.Doc{
				Summary: "Follow events", Response: access.Content{Media: "text/event-stream", Type: reflect.TypeFor[model.EventData]()},
				Parameters: []access.Parameter{cursorParameter, pastParameter, subjectParameter, lastEventParameter},
			},
		},
		{
			Method: http.MethodGet, Pattern: "/v1/runs/{id}/events", Permission: access.RunRead, Stream: true, Handler: handler(h, Floor),
			Doc: &access.Doc{
				Summary: "Follow a run's events from its beginning", Response: access.Content{
					Media: "text/event-stream", Type: reflect.TypeFor[model.EventData](),
				},
				Parameters: []access.Parameter{cursorParameter, pastParameter, lastEventParameter, subjectParameter},
			},
		},
	}
}

func handler(h *Hub, start func(context.Context, Database) (Cursor, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		run := r.PathValue("id")
		if _, err := ulid.ParseStrict(run); run != "" && err != nil {
			access.WriteError(w, access.ErrNoRun.Because("no run %.64q", run))
			return
		}
		leave, ok := h.follow()
		if !ok {
			access.WriteError(w, ErrTooManyClients)
			return
		}
		defer leave()
		cursor, err := resume(r)
		if errors.Is(err, errNoCursor) {
			cursor, err = start(r.Context(), h.db)
		} else if err == nil && h.restored(r.Context()) {
			err = ErrRestored
		}
		var last Cursor
		follow := r.URL.Query().Get("follow") != "false"
		if err == nil && !follow {
			last, err = newest(r.Context(), h.db, run)
		}
		if err != nil {
			h.notice(err)
			access.WriteError(w, err)
			return
		}
		s := stream{w: w, flush: http.NewResponseController(w), subject: r.URL.Query().Get("subject")}
		if err := s.open(cursor); err != nil {
			return // the client is gone
		}
		if follow {
			s.serve(r.Context(), h, cursor, run)
		} else {
			s.serveUpTo(r.Context(), h, cursor, last, run)
		}
	}
}

// restored reports whether reading events still fails with ErrRestored. It queries the database only if an earlier read returned
// that error. It ignores other errors, so that a client with a cursor can open its event stream while PostgreSQL is unavailable.
func (h *Hub) restored(ctx context.Context) bool {
	if !h.foreign.Load() { // Query the database only if an earlier read failed with ErrRestored, because many clients may reconnect at once.
		return false
	}
	_, err := where(ctx, h.db)
	h.foreign.Store(errors.Is(err, ErrRestored))
	return errors.Is(err, ErrRestored)
}

// notice records that a reader got ErrRestored, and logs the first occurrence.
func (h *Hub) notice(err error) {
	if errors.Is(err, ErrRestored) && !h.foreign.Swap(true) {
		h.log.Error("event streams are refused", "err", err, "hint", ErrRestored.Hint)
	}
}

var errNoCursor = errors.New("no cursor was given")

// resume returns the cursor from which a client wants to continue. It uses the Last-Event-ID header, which browsers send when they reconnect, or
// else the query parameter "after".
func resume(r *http.Request) (Cursor, error) {
	text := r.Header.Get("Last-Event-ID")
	if text == "" {
		text = r.URL.Query().Get("after")
	}
	if text == "" {
		return Cursor{}, errNoCursor
	}
	c, err := ParseCursor(text)
	if err != nil {
		return c, access.ErrBadRequest.Because("the event cursor %.64q is malformed; use the id of an event", text)
	}
	return c, nil
}

// stream writes events to one client. If a write times out, the stream is closed, and the client can reconnect with its cursor.
type stream struct {
	w       http.ResponseWriter
	flush   *http.ResponseController
	subject string // only events about this subject are sent; "" means all
}

func (s stream) open(c Cursor) error {
	head := s.w.Header()
	head.Set("Content-Type", "text/event-stream; charset=utf-8")
	head.Set("Cache-Control", "no-store")
	head.Set("X-Accel-Buffering", "no")
	s.w.WriteHeader(http.StatusOK)
	return s.beat(c)
}

// serve returns when the client is gone or the server stops.
func (s stream) serve(ctx context.Context, h *Hub, after Cursor, run string) {
	for ctx.Err() == nil {
		wait, done := context.WithTimeout(ctx, heartbeat)
		page, err := h.next(wait, after, run, batch)
		done()
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, ErrRestored): // Close the stream. The client gets ErrRestored when it reconnects.
			h.notice(err)
			return
		case err != nil: // PostgreSQL is unavailable. Keep the stream open with heartbeats.
			if s.beat(after) != nil || backoff.Sleep(ctx, failedIn) != nil {
				return
			}
			continue
		case s.page(page) != nil:
			return
		}
		after = page.Next
	}
}

// serveUpTo sends all events up to the given cursor, followed by the "end" event. If an open transaction delays some of those events, it waits.
func (s stream) serveUpTo(ctx context.Context, h *Hub, after, last Cursor, run string) {
	for {
		page, err := Read(ctx, h.db, after, run, batch)
		if err != nil { // PostgreSQL is unavailable. The client reconnects and gets the error.
			h.notice(err)
			_ = backoff.Sleep(ctx, failedIn)
			return
		}
		if s.page(page) != nil {
			return
		}
		if after = page.Next; !after.before(last) {
			_ = s.event(after, kindEnd, map[string]string{"kind": kindEnd}) // The error is ignored, because a client that misses the "end" event asks again.
			return
		}
		if len(page.Events) < batch && backoff.Sleep(ctx, heldPoll) != nil {
			return
		}
	}
}

func (s stream) page(page Page) error {
	if s.subject != "" { // Filter a copy of the events, because other clients' streams may share the slice.
		page.Events = slices.DeleteFunc(slices.Clone(page.Events), func(e Event) bool { return !e.about(s.subject) })
	}
	switch {
	case page.Gap:
		return s.resync(page.Next)
	case len(page.Events) == 0:
		return s.beat(page.Next)
	}
	return s.events(page)
}

func (s stream) events(page Page) error {
	for _, e := range page.Events {
		if err := s.event(e.Cursor, e.Kind, message{At: e.At, Kind: e.Kind, Run: e.Run, Job: e.Job, Data: e.Data}); err != nil {
			return err
		}
	}
	return s.flush.Flush()
}

func (s stream) resync(c Cursor) error {
	err := s.event(c, kindResync, map[string]string{"kind": kindResync, "reason": "the events after this cursor are no longer available; read the state again"})
	return errors.Join(err, s.flush.Flush())
}

func (s stream) event(c Cursor, kind string, data any) error {
	b, err := json.Marshal(data)
	if err != nil {
		return fmt.Errorf("encode an event: %w", err)
	}
	out := make([]byte, 0, len(b)+len(kind)+80)
	out = append(out, "id: "...)
	out = append(out, c.String()...)
	out = append(out, "\nevent: "...)
	out = append(out, kind...)
	out = append(out, "\ndata: "...)
	out = append(out, b...)
	_, err = s.w.Write(append(out, "\n\n"...))
	return err
}

// beat sends a heartbeat: a server-sent event with the cursor as its id, and no data. Clients remember the id, but dispatch no event.
func (s stream) beat(c Cursor) error {
	if _, err := s.w.Write([]byte("retry: 1000\nid: " + c.String() + "\n\n")); err != nil {
		return err
	}
	return s.flush.Flush()
}
