// This file counts what the injected faults cause, such as early elections and fenced writes. Each
// such effect must occur for at least one seed, or the tests would pass without exercising it.

package seeds

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
)

// These kinds are events that the test observes, as opposed to faults that it injects. Both are totalled over all random seeds of a test run.
const (
	Takeover       Kind = "takeover"             // a new owner took the scheduler role over, and wrote its epoch to the database
	Refusal        Kind = "fenced refusal"       // a write was refused as FENCED, because its guard's epoch was over
	UnknownOutcome Kind = "unknown outcome"      // a proposal whose outcome its caller did not learn
	Election       Kind = "election"             // the leader's Raft term changed during the test run
	LedEarly       Kind = "leader elected early" // elected before the election timeout
	Compacted      Kind = "snapshot taken"
	Installed      Kind = "snapshot installed" // A follower or a new node has installed a snapshot.
	Interrupted    Kind = "hand-over failed"   // a leadership transfer began and failed
	TaskRun        Kind = "task run"
	Notified       Kind = "notification delivered"
)

// commonEffects lists the events, such as elections, that are frequent enough to occur within five short simulation runs.
func commonEffects() []Kind {
	return []Kind{Takeover, Refusal, UnknownOutcome, Election, LedEarly, Compacted, TaskRun, Notified}
}

// Effects lists the kinds of event that a simulation run can cause, including the rare ones.
func Effects() []Kind { return append(commonEffects(), Installed, Interrupted) }

// The test looks for these exact log messages to confirm that its faults caused elections, log compaction and snapshot installation.
const (
	saysCampaign  = "campaigning early: the leader's process is gone"
	saysLeads     = "leadership established"
	saysCompacted = "snapshot complete up to"
	saysInstalled = "Installed remote snapshot"
)

// listener reads the log output of one daemon process, and counts events such as early elections.
type listener struct {
	tally *Tally

	mu       sync.Mutex
	campaign uint64 // the term in which the daemon last started an early election
}

// hear processes one log record. The attr callback returns the record's numeric attribute with the given name.
func (l *listener) hear(message string, attr func(name string) uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch message {
	case saysCampaign:
		l.campaign = attr("term")
	case saysLeads:
		if l.campaign > 0 && attr("term") == l.campaign+1 { // The early election is for term l.campaign+1. Winning any later term does not count.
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
