// This file implements the Hub, which reads the outbox once per daemon for any number of clients.
//
// Each client has its own cursor and pulls the events after it, from a ring buffer if they are recent and from the
// outbox otherwise. Nothing is queued for a client, so one that stops reading costs only its own connection.

package events

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/actors"
)

// The limits and intervals of the hub.
const (
	ringSize  = 4096                   // the number of recent events that are kept in memory
	pageSize  = 512                    // the maximum number of events that one query reads
	pollEvery = time.Second            // the polling interval without a wake-up
	pendingIn = 20 * time.Millisecond  // the delay until the next read when an open transaction holds events back
	failedIn  = 500 * time.Millisecond // the delay before a failed read of the outbox is retried
)

// Hub reads events from the database's outbox table and distributes them to clients. It reads only while at least one client is connected.
type Hub struct {
	db   Database
	log  *slog.Logger
	wake chan struct{}

	foreign atomic.Bool // whether a reader has received ErrRestored

	mu      sync.Mutex
	clients int
	ring    []Event // the recent events, oldest first
	from    Cursor  // the ring holds all events in the range (from, upto]
	upto    Cursor  // the cursor at the end of the ring buffer
	grown   chan struct{}
}

// NewHub returns a Hub that reads new events from db whenever the bus announces some. Call Run to start it.
func NewHub(db Database, bus *Bus, logger *slog.Logger) *Hub {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	h := &Hub{db: db, log: logger, wake: make(chan struct{}, 1), grown: make(chan struct{})}
	bus.Subscribe(Happens, h.ask)
	return h
}

// ask requests an immediate read of the outbox.
func (h *Hub) ask() {
	select {
	case h.wake <- struct{}{}:
	default:
	}
}

// Clients returns the number of connected clients.
func (h *Hub) Clients() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.clients
}

// Run reads until ctx is done. Without a client it reads nothing.
func (h *Hub) Run(ctx context.Context) error {
	for {
		next := pollEvery
		if h.Clients() > 0 {
			next = h.look(ctx)
		}
		var t <-chan time.Time
		if h.Clients() > 0 {
			t = time.After(next)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-h.wake:
		case <-t:
		}
	}
}

// look reads new events from the database into the ring buffer, and returns the delay until the next read.
func (h *Hub) look(ctx context.Context) time.Duration {
	for ctx.Err() == nil {
		h.mu.Lock()
		after := h.upto
		h.mu.Unlock()
		page, err := Read(ctx, h.db, after, "", pageSize)
		// Report a gap, which empties the shared event buffer. Each client then queries the database itself, and gets ErrRestored.
		if errors.Is(err, ErrRestored) {
			page, err = Page{Gap: true}, nil
		}
		actors.Report(ctx, err)
		if err != nil {
			return failedIn
		}
		h.mu.Lock()
		switch {
		case h.upto != after: // The ring buffer was reset while these events were being read, so they cannot be appended to it.
			h.mu.Unlock()
			continue
		case page.Gap:
			// Events are missing, because they were pruned or the database was restored. Only reset the buffer,
			// since each client detects the gap itself.
			h.ring, h.from, h.upto = nil, page.Next, page.Next
		default:
			h.keep(page)
		}
		if page.Gap || len(page.Events) > 0 {
			close(h.grown)
			h.grown = make(chan struct{})
		}
		h.mu.Unlock()
		if len(page.Events) < pageSize {
			if page.More {
				return pendingIn
			}
			return pollEvery
		}
	}
	return pollEvery
}

func (h *Hub) keep(page Page) {
	h.ring, h.upto = append(h.ring, page.Events...), page.Next
	if n := len(h.ring) - ringSize; n > 0 {
		h.from = h.ring[n-1].Cursor
		h.ring = append(h.ring[:0:0], h.ring[n:]...)
	}
}

// follow registers a client until the returned function leave is called. If MaxClients are already registered, ok is false and leave is nil.
func (h *Hub) follow() (leave func(), ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.clients >= MaxClients {
		return nil, false
	}
	h.clients++
	if h.clients == 1 { // The hub was idle, so start at the current end of the outbox.
		h.ring, h.from, h.upto = nil, Cursor{}, Cursor{}
	}
	h.ask()
	return func() {
		h.mu.Lock()
		h.clients--
		h.mu.Unlock()
	}, true
}

// recent returns the events in the ring buffer that follow a cursor, and a channel that is closed when
// more arrive. The result ok is false if the buffer does not reach back to the cursor.
func (h *Hub) recent(after Cursor, run string, limit int) (page Page, grown <-chan struct{}, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.upto == (Cursor{}) || !after.follows(h.upto) || after.before(h.from) {
		return Page{}, h.grown, false
	}
	page.Next = after
	lo, hi := 0, len(h.ring)
	for lo < hi { // Binary search for the first event after the cursor.
		if mid := (lo + hi) / 2; after.before(h.ring[mid].Cursor) {
			hi = mid
		} else {
			lo = mid + 1
		}
	}
	for _, e := range h.ring[lo:] {
		if run == "" || e.Run == run {
			if len(page.Events) == limit {
				page.More = true
				return page, h.grown, true
			}
			page.Events = append(page.Events, e)
		}
		page.Next = e.Cursor
	}
	if page.Next.before(h.upto) {
		page.Next = h.upto
	}
	return page, h.grown, true
}

// next waits for events after the given cursor, and returns a page of them. Cancellation of ctx is not an
// error. An empty page without a gap means that the cursor has skipped events that did not match the filter.
func (h *Hub) next(ctx context.Context, after Cursor, run string, limit int) (Page, error) {
	for {
		page, grown, recent := h.recent(after, run, limit)
		var again <-chan time.Time
		if !recent {
			var err error
			if page, err = Read(ctx, h.db, after, run, limit); err != nil {
				return page, err
			}
			// Poll again shortly. By then the cursor will probably have caught up with the events that the hub keeps in memory.
			again = time.After(pendingIn)
		}
		if len(page.Events) > 0 || page.Gap {
			return page, nil
		}
		after = page.Next
		select {
		case <-ctx.Done():
			return page, nil
		case <-grown:
		case <-again:
		}
	}
}
