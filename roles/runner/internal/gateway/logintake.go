// This file receives log streams, and enforces limits on their size and rate.

package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	logsAfterEnd = 10 * time.Minute // how long after its lease ended an agent may still send a log

	smallChunk = wire.MaxData / 16 // Chunks below this many bytes are rate-limited.
	smallBurst = 64                // This many small chunks are accepted without delay.
	// After the burst, one small chunk is accepted per interval. That is twice the rate at which a well-behaved agent sends them.
	smallEvery  = wire.LogFlushInterval / 2
	smallCredit = smallBurst * int64(smallEvery) // This is the capacity of a stream's rate limiter for small chunks, in nanoseconds.
)

// ErrLogFull (FY-LOG-004) means that an agent has sent more than MaxLog bytes of one log.
var ErrLogFull = &access.Fault{Status: 413, Code: "FY-LOG-004", Message: "the log has reached its size limit"}

const logSQL = `
SELECT log_bytes FROM forge.leases
 WHERE id = $1::text::uuid AND agent_id = $2 AND (ended_at IS NULL OR ended_at > coordination.clock() - $3::interval)`

// log receives an attempt's log from an agent and stores it, until the log is complete or the stream
// closes. An agent may still upload the log for a while after its lease is over.
func (t *Transfers) log(ctx context.Context, agent string, l wire.Log, s wire.TransferStream) error {
	if !validLease(l.Lease) {
		return ErrTransferDenied.Because("no such lease")
	}
	at := artifact.Place{Lease: l.Lease, Agent: agent}
	var err error
	if at.Start, err = t.logEnd(ctx, at); err != nil {
		return err
	}
	if err := sendWithTimeout(ctx, s, wire.Frame{Ready: &wire.Ready{Offset: at.Start}}); err != nil {
		return err
	}
	pace := newPacer()
	for {
		// Wait without a timeout, because the stream of a job that prints nothing may stay open as long as the agent's connection.
		f, err := s.Receive(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return &streamError{err}
		case f.End != nil:
			at.Start = f.End.Size
			if err := t.cfg.Logs.Finish(ctx, at); err != nil {
				return err
			}
			t.cfg.Logged()
			return sendWithTimeout(ctx, s, wire.Frame{Done: &wire.Done{}})
		case f.Chunk == nil || len(f.Chunk.Data) == 0:
			return &protocolError{what: "expected a log chunk or the end of the log"}
		}
		if err := pace.wait(ctx, len(f.Chunk.Data)); err != nil {
			return &streamError{err}
		}
		at.Start = f.Chunk.Offset
		if end := at.Start + int64(len(f.Chunk.Data)); at.Start > wire.MaxLog || end > wire.MaxLog {
			return ErrLogFull.Because("the log of lease %s would have %d bytes; the limit is %d", l.Lease, end, int64(wire.MaxLog))
		}
		end, err := t.cfg.Logs.Append(ctx, at, f.Chunk.Data)
		if err != nil {
			return err
		}
		t.metrics.logBytes.Add(float64(len(f.Chunk.Data)))
		t.cfg.Logged()
		if err := sendWithTimeout(ctx, s, wire.Frame{Ack: &wire.Ack{Offset: end}}); err != nil {
			return err
		}
	}
}

// carried updates the metrics for logs that arrived inside completion messages, and notifies the readers of those logs.
func (t *Transfers) carried(lengths map[claim]int64) {
	for _, n := range lengths {
		t.metrics.logBytes.Add(float64(n))
	}
	t.cfg.Logged()
}

func (t *Transfers) logEnd(ctx context.Context, at artifact.Place) (end int64, err error) {
	ctx, done := context.WithTimeout(ctx, transferDBTimeout)
	defer done()
	err = t.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(logSQL, at.Lease, at.Agent, logsAfterEnd).QueryRow(func(row pgx.Row) error { return row.Scan(&end) })
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, ErrTransferDenied.Because("the lease does not belong to this agent, or no longer accepts log output")
	}
	if err != nil {
		return 0, fmt.Errorf("read the log's end: %w", err)
	}
	return end, nil
}

// pacer rate-limits small log chunks. Each chunk costs a database row and a blob, and the size limit MaxLog alone would allow millions.
type pacer struct {
	saved int64 // the accumulated rate-limit credit, in nanoseconds
	at    time.Time
}

func newPacer() *pacer { return &pacer{saved: smallCredit, at: time.Now()} }

// wait blocks until a chunk of n bytes is allowed. It fails only if ctx is done.
func (p *pacer) wait(ctx context.Context, n int) error {
	if n >= smallChunk {
		return nil
	}
	now := time.Now()
	p.saved = min(smallCredit, p.saved+int64(now.Sub(p.at))) - int64(smallEvery)
	p.at = now
	if p.saved >= 0 {
		return nil
	}
	return backoff.Sleep(ctx, time.Duration(-p.saved))
}
