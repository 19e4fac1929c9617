// This file tests the uploads through a thin uplink, in virtual time.

package pglog

import (
	"context"
	"crypto/rand"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// uplink is a store that takes so many bytes a second. It answers nothing if that is 0.
type uplink struct {
	Store
	rate int
}

func (u uplink) send(ctx context.Context, bytes int) error {
	if u.rate == 0 {
		<-ctx.Done()
		return ctx.Err()
	}
	return backoff.Sleep(ctx, time.Duration(bytes)*time.Second/time.Duration(u.rate))
}

func (u uplink) Put(ctx context.Context, _ string, content []byte) error {
	return u.send(ctx, len(content))
}

func (u uplink) List(ctx context.Context, _, _ string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		if err := u.send(ctx, 1000); err != nil {
			yield("", err)
		}
	}
}

// burst uploads a backlog that cannot be compressed for a time. It returns the stored bytes, and the first error.
func burst(t *testing.T, link uplink, limit pieceLimit, length time.Duration) (stored Position, first error) {
	//lint:ignore SA1019 a history has such a key
	identity, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	r := &Receiver{History: History{Key: identity.String(), SegmentSize: 1 << 30}, Changed: func() {}}
	var end tail
	for began := time.Now(); time.Since(began) < length; {
		stored = end.end
		s := stream{Receiver: r, tail: &end, limit: &limit, shelf: shelf{store: link}, unstored: make([]byte, limit)}
		rand.Read(s.unstored)
		if err := s.store(t.Context(), func() {}); first == nil {
			first = err
		}
	}
	return stored, first
}

func TestThinUplinkStaysBusyAndIsCalledSlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stored, err := burst(t, uplink{rate: 20_000}, firstPiece, 5*time.Minute)
		require.ErrorIs(t, err, errSlowBucket)
		require.Greater(t, stored, Position(5_000_000))

		stored, err = burst(t, uplink{rate: 5_000}, firstPiece, 10*time.Minute)
		require.ErrorIs(t, err, errSlowBucket, "the first two pieces time out")
		require.Greater(t, stored, Position(1_000_000))
	})
}

func TestBucketThatHangsIsCalledSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, err := burst(t, uplink{}, leastPiece, time.Minute)
		require.ErrorIs(t, err, errSilentBucket)
	})
}

func TestPiecesAreLargeOnlyDuringABurst(t *testing.T) {
	limit := pieceLimit(leastPiece)
	for range 7 {
		limit = limit.after(int(limit), time.Second)
	}
	require.EqualValues(t, maxPiece, limit)
	require.EqualValues(t, firstPiece, limit.after(100, time.Second))
}

func TestSafeTimeOfAQuietServerDoesNotGoBackWhenTheBucketStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := &Receiver{History: History{SegmentSize: 1 << 30}, Changed: func() {}}
		s := stream{Receiver: r, tail: new(tail), limit: new(pieceLimit), shelf: shelf{store: uplink{rate: 1 << 20}}}
		s.completeAt = time.Now()
		require.NoError(t, s.store(t.Context(), func() {}))
		require.True(t, r.Status().Current)

		time.Sleep(markEvery)
		stopped := time.Now()
		s.shelf.store, s.completeAt = uplink{}, stopped
		for range 2 {
			require.ErrorIs(t, s.store(t.Context(), func() {}), errSilentBucket)
			require.WithinRange(t, r.Status().SafeUntil, stopped.Add(-pieceEvery), stopped)
		}
	})
}
