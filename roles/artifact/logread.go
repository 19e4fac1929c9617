// This file reads a log, by listing its rows in order and fetching their chunks from the store.

package artifact

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
)

// Tail describes the position at which a read of a log ended.
type Tail struct {
	End      int64 // the offset of the next byte, from which to continue
	Complete bool  // the agent has finished the log and all of it was read
	Expired  bool  // Expired is true if the attempt's lease has expired. The log can then grow only if the agent reconnects.
}

const (
	// readPage is how many chunks are looked up in the database at a time.
	readPage = 2048
	// A reader fetches at most aheadChunks chunks, or aheadBytes, beyond those that it has delivered.
	aheadChunks = 96
	aheadBytes  = 16 * MaxChunk
	// aheadAtFirst is how many log chunks a reader may prefetch until the first chunk arrives. It is small
	// so that prefetching does not delay the first output.
	aheadAtFirst = 8
)

// chunk is the database row that describes one piece of a job's log.
type chunk struct {
	start  int64
	length int
	digest []byte
	raw    []byte // the whole content of a small log, which then has no digest
}

// Read calls fn with the bytes of a lease's log, in order, from an offset to its current end. Each piece has at most
// MaxChunk bytes, and is valid only during the call. Read returns ErrNoLease, an error of the store or the database, or
// fn's error unchanged. Tail.End is the offset up to which fn has received the log.
func (l *Logs) Read(ctx context.Context, lease string, from int64, fn func(start int64, raw []byte) error) (Tail, error) {
	tail := Tail{End: max(0, from)}
	for {
		s, page, err := l.page(ctx, lease, tail.End)
		if err != nil {
			return tail, err
		}
		err = l.fetchInOrder(ctx, page, func(c chunk, raw []byte, err error) error {
			if err != nil {
				return fmt.Errorf("read the log of lease %s at %d: %w", lease, c.start, err)
			}
			skip := max(0, tail.End-c.start)
			if err := fn(c.start+skip, raw[skip:]); err != nil {
				return err
			}
			tail.End = c.start + int64(c.length)
			return nil
		})
		if err != nil {
			return tail, err
		}
		if len(page) < l.pageSize {
			tail.Complete, tail.Expired = s.final && tail.End >= s.end, s.expired
			return tail, nil
		}
	}
}

// fetchInOrder passes each chunk's result to the deliver callback, in order and as early as possible. It stops when the callback fails.
func (l *Logs) fetchInOrder(ctx context.Context, chunks []chunk, deliver func(chunk, []byte, error) error) error {
	mayStart := func(awaited, i int) bool {
		return i-awaited < aheadChunks && chunks[i].start-chunks[awaited].start < aheadBytes && (awaited > 0 || i < aheadAtFirst)
	}
	fetch := func(ctx context.Context, i int) ([]byte, error) { return l.chunk(ctx, chunks[i]) }
	return parallel.InOrder(ctx, len(chunks), mayStart, fetch, func(i int, raw []byte, err error) error { return deliver(chunks[i], raw, err) })
}

// page reads a log's state and one page of its chunks. It reads the state first, so that the state's
// length never includes chunks that were stored too late to be read.
func (l *Logs) page(ctx context.Context, lease string, from int64) (s logState, page []chunk, err error) {
	err = l.db.Batch(ctx, func(q *pgx.Batch) {
		q.Queue(readStateSQL, lease).QueryRow(s.scan)
		q.Queue(chunksSQL, lease, from, l.pageSize).Query(func(rows pgx.Rows) (err error) {
			page, err = pgx.CollectRows(rows, func(row pgx.CollectableRow) (c chunk, err error) {
				return c, row.Scan(&c.start, &c.length, &c.digest)
			})
			return err
		})
		q.Queue(smallLogSQL, lease, from).Query(func(rows pgx.Rows) error {
			logs, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
			if len(page) == 0 && len(logs) == 1 {
				page = []chunk{{length: len(logs[0]), raw: logs[0]}}
			}
			return err
		})
	})
	switch {
	case err != nil:
		return s, nil, fmt.Errorf("read the log of lease %s: %w", lease, err)
	case !s.found:
		return s, nil, ErrNoLease.Because("no lease %q", lease)
	}
	return s, page, nil
}

func (l *Logs) chunk(ctx context.Context, c chunk) ([]byte, error) {
	if c.raw != nil {
		return c.raw, nil
	}
	d, err := model.DigestFromBytes(c.digest)
	if err != nil {
		return nil, err
	}
	frame, err := ReadAll(ctx, l.store, d, maxFrame)
	if err != nil {
		return nil, err
	}
	raw, err := l.dec.DecodeAll(frame, nil)
	if err != nil {
		return nil, ErrCorrupt.Wrap(err, "the log chunk %s cannot be decompressed", d)
	}
	if len(raw) != c.length {
		return nil, ErrCorrupt.Because("the log chunk %s has %d bytes, not the recorded %d", d, len(raw), c.length)
	}
	return raw, nil
}
