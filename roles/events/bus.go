// This file implements the Bus, which delivers wake-ups inside one daemon and collects those to send to other daemons.

package events

import "sync"

// Bus delivers wake-ups to the subscribers in this daemon, and collects the topics that a Notifier must send to the other daemons. Its methods
// block only for short critical sections, and subscribers must not block. Create one with NewBus; the zero value is not usable.
type Bus struct {
	mu      sync.Mutex
	subs    map[string][]func()
	pending map[string]bool // the topics that have not been sent to the other daemons yet
	more    chan struct{}   // signalled when pending is not empty
}

// NewBus makes a bus without subscribers.
func NewBus() *Bus {
	return &Bus{subs: map[string][]func(){}, pending: map[string]bool{}, more: make(chan struct{}, 1)}
}

// Subscribe registers a callback for a topic. It is called after each Notify of the topic on any daemon, and
// after a disconnection that may have lost a notification. Calls may be coalesced. They come from other
// goroutines, and must not block. There is no way to unsubscribe, because subscribers live as long as the daemon.
func (b *Bus) Subscribe(topic string, wake func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.subs[topic] = append(b.subs[topic], wake)
}

// Notify wakes the subscribers of a topic here and, when a notifier runs, on every other daemon. Call it only after the
// commit is confirmed, so that subscribers find the change when they read the database.
func (b *Bus) Notify(topic string) {
	b.mu.Lock()
	b.pending[topic] = true
	b.mu.Unlock()
	select {
	case b.more <- struct{}{}:
	default:
	}
	b.wake(topic)
}

// wake calls the subscribers of the topics on this daemon only.
func (b *Bus) wake(topics ...string) {
	called := map[string]bool{}
	for _, t := range topics {
		for _, name := range spread(t) {
			if called[name] {
				continue
			}
			called[name] = true
			b.mu.Lock()
			subs := b.subs[name]
			b.mu.Unlock()
			for _, f := range subs {
				f()
			}
		}
	}
}

// spread returns the topics to notify when the given topic is signalled. Every topic except Logs also notifies Happens.
func spread(topic string) []string {
	if topic == Logs || topic == Happens {
		return []string{topic}
	}
	return []string{topic, Happens}
}

// take returns the pending topics in a fixed order, and clears them.
func (b *Bus) take() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var out []string
	for _, t := range Topics() {
		if b.pending[t] {
			out = append(out, t)
		}
	}
	clear(b.pending)
	return out
}
