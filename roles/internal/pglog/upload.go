// This file uploads the pieces of a stream, in sizes that the way to the bucket can carry.

package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	// hangUpAfter is how long the connection stays open during an upload, because a shutdown waits for it.
	hangUpAfter = 4 * time.Second
	// A burst begins with a piece of firstPiece bytes, and no limit is below leastPiece.
	firstPiece, leastPiece = 2 << 20, 64 << 10
	// slowUpload is the duration of an upload from which the next piece is smaller.
	slowUpload = 30 * time.Second
	// probeLimit is how long a bucket may take for a short listing before it counts as silent.
	probeLimit = 10 * time.Second
)

var (
	errSlowBucket   = errors.New("the bucket is slow")
	errSilentBucket = errors.New("the bucket does not answer")
)

// pieceLimit is the size, in bytes, at which a piece is stored without waiting.
type pieceLimit int

// after returns the limit after an upload, whether that has succeeded or not. A large limit lasts only while the pieces
// use it, because the uplink may be thinner at the next burst, and an upload that times out stores nothing.
func (l pieceLimit) after(size int, took time.Duration) pieceLimit {
	next := max(2*size, min(2*int(l), firstPiece))
	if took >= slowUpload {
		next = size / 2
	} else if took >= slowUpload/2 {
		next = min(int(l), max(size, firstPiece))
	}
	return pieceLimit(min(max(next, leastPiece), maxPiece))
}

// store uploads the bytes that have arrived since the last piece. If that takes long, it hangs up, and returns an error
// even if the piece is stored.
func (s *stream) store(ctx context.Context, hangUp func()) error {
	late := time.AfterFunc(MaxLoss-pieceEvery, func() {
		s.update(func(status *Status) {
			status.Current, status.Problem = false, cmp.Or(status.Problem, "the bucket has not confirmed an upload yet")
		})
	})
	defer late.Stop()
	connected := time.AfterFunc(hangUpAfter, hangUp)
	began := time.Now()
	// A status that is current counts the time of a quiet server as safe. A failure must not take that back.
	if quietUntil := began.Add(-pieceEvery); s.pieceAt.Before(quietUntil.Add(-pieceEvery)) {
		s.update(func(status *Status) {
			if status.Current && quietUntil.After(status.SafeUntil) {
				status.SafeUntil = quietUntil
			}
		})
	}
	piece := object{start: s.tail.end, end: s.received(), time: cmp.Or(s.completeAt, noTime), timeline: s.tail.timeline}
	err := s.upload(ctx, piece)
	hasHungUp, took := !connected.Stop(), time.Since(began)
	*s.limit = s.limit.after(len(s.unstored), took)
	if err != nil {
		return err
	}
	s.storedAt, s.heardAt = began, time.Now()
	if piece.size() > 0 {
		*s.tail, s.pieceAt = tail{piece.end, piece.timeline, lastBytes(s.unstored)}, began
	}
	written := piece.size() - padding(piece.start, s.unstored)
	if s.unstored = s.unstored[:0]; piece.size() < int64(cap(s.unstored))/4 {
		s.unstored = nil // Free the buffer of a burst.
	}
	late.Stop()
	s.update(func(status *Status) {
		status.Stored, status.Written = piece.end, status.Written+written
		if !hasHungUp {
			status.Current, status.Problem = s.keepsUp(), ""
		}
		if s.completeAt.After(status.SafeUntil) {
			status.SafeUntil = s.completeAt
		}
	})
	s.release()
	if hasHungUp {
		return fmt.Errorf("%w: it took %s for %s", errSlowBucket, took.Round(time.Second), units.Bytes(piece.size()))
	}
	return nil
}

func (s *stream) upload(ctx context.Context, piece object) error {
	limited, cancel := context.WithTimeout(ctx, requestLimit)
	defer cancel()
	err := s.shelf.put(limited, s.History.Key, pieces, piece, s.unstored)
	switch {
	case err == nil || limited.Err() == nil:
		return err
	case s.isBucketSilent(ctx):
		return errSilentBucket
	}
	return fmt.Errorf("%w: it did not take %s within %s", errSlowBucket, units.Bytes(piece.size()), requestLimit)
}

// isBucketSilent reports, after a request has timed out, whether a small one does so too.
func (s *stream) isBucketSilent(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	_, err := s.shelf.list(ctx, branches, 0, nil)
	return err != nil && ctx.Err() != nil
}

// keepsUp reports, after an upload, whether no commit waits for longer than MaxLoss. An idle server's last message may
// be older than that.
func (s *stream) keepsUp() bool {
	limit := MaxLoss
	if s.pieceAt.Before(s.storedAt) {
		limit += pingEvery
	}
	return time.Since(s.completeAt) < limit
}

// padding returns about how many bytes of the WAL at a position only fill a segment that was finished early, as by a
// base backup. Those pages lack the header with which every other page begins.
func padding(start Position, wal []byte) (bytes int64) {
	for i := int(-start % pageSize); i+1 < len(wal); i += pageSize {
		if wal[i] == 0 && wal[i+1] == 0 {
			bytes += int64(min(pageSize, len(wal)-i))
		}
	}
	return bytes
}
