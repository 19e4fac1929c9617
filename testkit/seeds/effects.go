// This file counts the effects of faults. Each effect must occur for at least one seed, or the checks would pass trivially.

package seeds

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
)

// The effects. They are counted beside the faults, over all seeds of a run.
const (
	Takeover       Kind = "takeover"             // a new owner took the scheduler role over, and wrote its epoch to the database
	Refusal        Kind = "fenced refusal"       // a write was refused as FENCED, because its guard's epoch was over
	UnknownOutcome Kind = "unknown outcome"      // a proposal whose outcome its caller did not learn
	Election       Kind = "election"             // the leader's term changed during a seed
	LedEarly       Kind = "leader elected early" // elected before the election timeout
	Compacted      Kind = "snapshot taken"
	Installed      Kind = "snapshot installed" // A follower or a new node has installed a snapshot.
	Interrupted    Kind = "hand-over failed"   // a leadership transfer began and failed
	TaskRun        Kind = "task run"
	Notified       Kind = "notification delivered"
)

// commonEffects lists the effects that occur even in five short seeds.
func commonEffects() []Kind {
	return []Kind{Takeover, Refusal, UnknownOutcome, Election, LedEarly, Compacted, TaskRun, Notified}
}

// Effects lists all effects.
func Effects() []Kind { return append(commonEffects(), Installed, Interrupted) }

// These are the exact log messages that indicate effects.
const (
	saysCampaign  = "campaigning early: the leader's process is gone"
	saysLeads     = "leadership established"
	saysCompacted = "snapshot complete up to"
	saysInstalled = "Installed remote snapshot"
)

// listener reads the log of one incarnation and counts effects.
type listener struct {
	tally *Tally

	mu       sync.Mutex
	campaign uint64 // the term in which the daemon last started an early election
}

// hear processes one log record. attr returns a numeric attribute by name.
func (l *listener) hear(message string, attr func(name string) uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch message {
	case saysCampaign:
		l.campaign = attr("term")
	case saysLeads:
		if l.campaign > 0 && attr("term") == l.campaign+1 { // The term shows whether the daemon has won its early election, or a later one.
			l.tally.Add(LedEarly, 1)
		}
	case saysCompacted:
		l.tally.Add(Compacted, 1)
	case saysInstalled:
		l.tally.Add(Installed, 1)
	}
}

// teeHandler is a log handler that also passes each record to a listener.
type teeHandler struct {
	slog.Handler
	by *listener
}

// Handle implements slog.Handler.
func (o teeHandler) Handle(ctx context.Context, r slog.Record) error {
	o.by.hear(r.Message, func(name string) (n uint64) {
		r.Attrs(func(a slog.Attr) bool {
			if a.Key == name && a.Value.Kind() == slog.KindUint64 {
				n = a.Value.Uint64()
			}
			return a.Key != name
		})
		return n
	})
	return o.Handler.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (o teeHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return teeHandler{o.Handler.WithAttrs(attrs), o.by}
}

// WithGroup implements slog.Handler.
func (o teeHandler) WithGroup(name string) slog.Handler {
	return teeHandler{o.Handler.WithGroup(name), o.by}
}

// effects formats how often each effect occurred.
func (t *Tally) effects() string {
	counts, said := t.Counts(), []string{}
	for _, kind := range Effects() {
		said = append(said, fmt.Sprintf("%s: %d", kind, counts[kind]))
	}
	return strings.Join(said, ", ")
}
