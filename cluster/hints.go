// This file implements change notifications that are coalesced for slow readers.

package cluster

import "sync"

// Hints notifies any number of subscribers that something has changed. A notification carries no data and never blocks
// the sender. The zero value is ready to use.
type Hints struct {
	mu   sync.Mutex
	subs map[chan struct{}]struct{}
}

// Subscribe returns a channel that holds one value if there has been any change since it was last read. The stop
// function unsubscribes, and may be called more than once.
func (h *Hints) Subscribe() (hint <-chan struct{}, stop func()) {
	ch := make(chan struct{}, 1)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.subs == nil {
		h.subs = make(map[chan struct{}]struct{})
	}
	h.subs[ch] = struct{}{}
	return ch, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.subs, ch)
	}
}

// Notify wakes all subscribers.
func (h *Hints) Notify() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for ch := range h.subs {
		select {
		case ch <- struct{}{}:
		default: // The previous notification is still unread, and covers this change too.
		}
	}
}
