// This file stores an attempt's log as compressed chunks in the store, with rows that record the position of each.

package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"

	"github.com/jackc/pgx/v5"
	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// The limits of a log, in bytes before compression.
const (
	MaxChunk = 256 << 10
	maxFrame = MaxChunk + 4<<10 // the stored size of a chunk that does not compress
	maxLog   = math.MaxInt64 - MaxChunk
)

// Database is the part of roles/store that log storage and garbage collection use.
type Database interface {
	// Batch runs the statements that the callback "fill" queues, as one transaction; see store.Store.
	Batch(ctx context.Context, fill func(*pgx.Batch)) error
}

// Logs appends to and reads the logs of attempts. Any daemon may do either.
type Logs struct {
	store Store
	db    Database
	enc   *zstd.Encoder
	dec   *zstd.Decoder

	pageSize int // the number of chunks to look up at a time; it equals readPage, except in tests
}

// NewLogs returns a Logs that stores chunks in s and their rows in db.
func NewLogs(s Store, db Database) (*Logs, error) {
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(MaxChunk))
	if err != nil {
		return nil, fmt.Errorf("logs: %w", err)
	}
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(2), zstd.WithDecoderMaxMemory(MaxChunk))
	if err != nil {
		return nil, fmt.Errorf("logs: %w", err)
	}
	return &Logs{store: s, db: db, enc: enc, dec: dec, pageSize: readPage}, nil
}

// Close frees the decoder. The Logs must not be used afterwards.
func (l *Logs) Close() { l.dec.Close() }

// Place is the position of a chunk in the log of a lease.
type Place struct {
	Lease string // the lease id
	Agent string // the id in the appending agent's certificate; must match the lease's agent
	Start int64  // offset of the first byte in the log
}

// GapError is returned by Append and Finish if earlier bytes of the log are missing. It wraps ErrGap.
// End is the length of the stored log, so the sender must resume at that offset.
type GapError struct{ End int64 }

func (e *GapError) Error() string { return e.Unwrap().Error() }

// Unwrap returns ErrGap with a message for the client that says where the log ends.
func (e *GapError) Unwrap() error {
	return ErrGap.Because("bytes before this chunk are missing: the log ends at %d", e.End)
}

// Append stores a chunk of a log at the given offset, and returns the offset at which the next chunk must start. It
// skips bytes that are already stored, so it is safe to repeat, and the caller should repeat it after a Retryable error.
// If bytes before the chunk are missing, it returns a *GapError with the log's end. A finished log does not grow.
func (l *Logs) Append(ctx context.Context, at Place, raw []byte) (end int64, err error) {
	if len(raw) == 0 || len(raw) > MaxChunk || at.Start < 0 || at.Start > maxLog {
		return 0, ErrChunk.Because("invalid log chunk of %d bytes at offset %d; the size limit is %d bytes", len(raw), at.Start, MaxChunk)
	}
	start, part := at.Start, raw
	for range 3 { // Retry if another daemon appends concurrently.
		stored, err := l.append(ctx, at, start, part)
		if err != nil {
			return 0, err
		}
		if stored {
			return start + int64(len(part)), nil
		}
		s, err := l.state(ctx, at)
		if err != nil {
			return 0, err
		}
		skip := s.end - at.Start
		switch {
		case skip < 0 && !s.final:
			return s.end, &GapError{End: s.end}
		case s.final, skip >= int64(len(raw)):
			return s.end, nil
		}
		start, part = s.end, raw[skip:]
	}
	return 0, ErrUnavailable.Because("other requests are appending to the log of lease %s at the same time", at.Lease)
}

// append stores the blob before the row, so that a row never references a missing blob.
func (l *Logs) append(ctx context.Context, at Place, start int64, raw []byte) (stored bool, err error) {
	frame := l.enc.EncodeAll(raw, nil)
	b, err := l.store.Put(ctx, bytes.NewReader(frame), Want{Digest: model.DigestOf(frame)})
	if err != nil {
		return false, fmt.Errorf("append to the log of lease %s: %w", at.Lease, err)
	}
	err = l.db.Batch(ctx, func(q *pgx.Batch) {
		q.Queue(appendSQL, at.Lease, at.Agent, start, len(raw), b.Digest.Bytes()).QueryRow(func(row pgx.Row) error {
			return row.Scan(&stored)
		})
	})
	if err != nil {
		return false, fmt.Errorf("append to the log of lease %s: %w", at.Lease, err)
	}
	return stored, nil
}

// Finish marks the log as complete at the offset at.Start. It returns a *GapError if earlier bytes are missing.
func (l *Logs) Finish(ctx context.Context, at Place) error {
	var s logState
	err := l.db.Batch(ctx, func(q *pgx.Batch) {
		q.Queue(finishSQL, at.Lease, at.Agent, at.Start)
		q.Queue(stateSQL, at.Lease, at.Agent).QueryRow(s.scan)
	})
	switch {
	case err != nil:
		return fmt.Errorf("finish the log of lease %s: %w", at.Lease, err)
	case !s.found:
		return ErrNoLease.Because("agent %q has no lease %q", at.Agent, at.Lease)
	case !s.final:
		return &GapError{End: s.end}
	}
	return nil
}

// logState is a log's current length and status.
type logState struct {
	found, final, expired bool
	end                   int64
}

func (s *logState) scan(row pgx.Row) error {
	err := row.Scan(&s.end, &s.final, &s.expired)
	s.found = err == nil
	if errors.Is(err, pgx.ErrNoRows) {
		return nil
	}
	return err
}

func (l *Logs) state(ctx context.Context, at Place) (s logState, err error) {
	err = l.db.Batch(ctx, func(q *pgx.Batch) { q.Queue(stateSQL, at.Lease, at.Agent).QueryRow(s.scan) })
	if err != nil {
		return s, fmt.Errorf("read the log of lease %s: %w", at.Lease, err)
	}
	if !s.found {
		return s, ErrNoLease.Because("agent %q has no lease %q", at.Agent, at.Lease)
	}
	return s, nil
}
