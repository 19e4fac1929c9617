// The batcher writes the messages of many agents to PostgreSQL in one transaction.

package gateway

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

const (
	batchWorkers = 2   // One worker gathers messages while the other commits.
	maxBatch     = 512 // messages handled in one transaction
)

// stalledAfter is how long a batch or a delivery may go without progress before its actor is reported as stalled.
const stalledAfter = 2 * time.Minute

// batcher routes all messages of an agent to the same worker, which keeps them in order.
type batcher struct {
	in [batchWorkers]chan inbound
}

func newBatcher() *batcher {
	d := &batcher{}
	for i := range d.in {
		d.in[i] = make(chan inbound, maxBatch)
	}
	return d
}

// put queues an agent's message for a batch worker, and blocks while that worker's queue is full.
// Blocked callers proceed in FIFO order, so no agent starves the others.
func (d *batcher) put(ctx context.Context, s inbound) error {
	h := fnv.New32a()
	_, _ = h.Write([]byte(s.from.agent)) // Writing to a hash never fails.
	select {
	case d.in[h.Sum32()%batchWorkers] <- s:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// work handles messages in order of arrival, taking all waiting ones as a batch.
func (s *Sessions) work(ctx context.Context, in <-chan inbound) {
	for {
		var batch []inbound
		select {
		case <-ctx.Done():
			return
		case m := <-in:
			batch = append(batch, m)
		}
	more:
		for len(batch) < maxBatch {
			select {
			case m := <-in:
				batch = append(batch, m)
			default:
				break more
			}
		}
		s.handle(ctx, batch)
	}
}

// handle applies a batch of agent messages to the database, and replies to them. A failed batch is dropped, whether or
// not it was committed. That is safe, because agents resend unanswered messages and all messages are idempotent. However,
// a batch that the database rejects is retried separately for each agent, so that one agent cannot block the others.
func (s *Sessions) handle(ctx context.Context, batch []inbound) {
	batch = slices.DeleteFunc(batch, func(m inbound) bool {
		if m.message.Answer != nil && m.from.ctx.Err() != nil {
			return true // Drop the agent's answer to a job offer. The agent has disconnected, so it cannot be told to start the job.
		}
		err := malformed(m.message)
		if err != nil {
			m.from.disconnect(err)
		}
		return err != nil
	})
	if len(batch) == 0 {
		return
	}
	err := s.apply(ctx, batch)
	actors.Report(ctx, err)
	if err == nil || ctx.Err() != nil {
		return
	}
	agents := map[*session][]inbound{}
	for _, m := range batch {
		agents[m.from] = append(agents[m.from], m)
	}
	var refused *pgconn.PgError
	if errors.As(err, &refused) && len(agents) > 1 {
		s.log.Warn("the database refused a batch of agent messages; retrying for each agent separately", "messages", len(batch), "err", err)
		for _, alone := range agents {
			if err := s.apply(ctx, alone); err != nil {
				s.log.Warn("messages from an agent could not be processed", "agent", alone[0].from.agent, "messages", len(alone), "err", err)
			}
		}
		return
	}
	s.log.Warn("a batch of messages from agents could not be processed", "agents", len(agents), "messages", len(batch), "err", err)
}

// apply processes a batch of agents' messages in one transaction, and sends the replies after the commit.
func (s *Sessions) apply(ctx context.Context, batch []inbound) error {
	entry := actors.EntryOf(ctx)
	entry.Busy(stalledAfter)
	defer entry.Idle()
	ctx, done := context.WithTimeout(ctx, s.cfg.Timing.Request)
	defer done()
	w := newTransaction(batch, s.cfg.Timing.LeaseTTL, time.Now(), s.cfg.Timing.Still)
	transfers, stores := s.cfg.Transfers.(*Transfers)
	w.smallLogs = stores
	if err := s.cfg.Store.Batch(ctx, func(b *pgx.Batch) { w.queue(b) }); err != nil {
		return err
	}
	s.metrics.countCompletions(w.ended)
	// Notify log readers when an attempt finishes. Its log may now be complete without any further upload, because it is empty or already stored.
	if stores && len(w.ended) > 0 {
		transfers.carried(w.logged)
	}
	for _, l := range w.reply() {
		l.disconnect(&protocolError{what: "the agent has a newer connection"})
	}
	if w.freed {
		s.cfg.Wake()
	}
	return nil
}

// protocolError reports a message that no correct agent would send. It makes the daemon close the connection to the agent.
type protocolError struct{ what string }

func (e *protocolError) Error() string { return "protocol: " + e.what }

// leasesOf returns the leases that a message refers to.
func leasesOf(m wire.Message) []string {
	switch {
	case m.Answer != nil:
		return []string{m.Answer.Lease}
	case m.Complete != nil:
		return []string{m.Complete.Lease}
	case m.Release != nil:
		return []string{m.Release.Lease}
	case m.Beat != nil:
		ids := make([]string, len(m.Beat.Leases))
		for i, p := range m.Beat.Leases {
			ids[i] = p.Lease
		}
		return ids
	}
	return nil
}

// malformed returns an error for a message that violates the protocol, so that it never reaches the database.
func malformed(m wire.Message) error {
	switch {
	case m.Beat != nil && len(m.Beat.Leases) > 2*wire.MaxSlots:
		return &protocolError{what: "a heartbeat with too many leases"}
	case m.Complete != nil && (!m.Complete.Outcome.Valid() || len(m.Complete.Tail) > wire.MaxTail || m.Complete.Duration < 0 || m.Complete.LogBytes < 0):
		return &protocolError{what: "a malformed completion"}
	}
	if m.Beat != nil {
		for _, p := range m.Beat.Leases {
			if p.Bytes < 0 {
				return &protocolError{what: "negative progress"}
			}
		}
	}
	for _, id := range leasesOf(m) {
		if !validLease(id) {
			return &protocolError{what: fmt.Sprintf("%.40q is not a valid lease ID", id)}
		}
	}
	return nil
}

// Queued is the number of agent messages that wait to be written to the database.
func (s *Sessions) Queued() int {
	n := 0
	for _, in := range s.batcher.in {
		n += len(in)
	}
	return n
}
