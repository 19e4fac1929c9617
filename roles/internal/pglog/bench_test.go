//go:build e2e

// This file measures the replay of many pieces, and the receiver's memory while the bucket is away.

package pglog

import (
	"context"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// farStore answers each download 25 ms later.
type farStore struct{ Store }

func (s farStore) Get(ctx context.Context, name string) ([]byte, error) {
	<-time.After(25 * time.Millisecond)
	return s.Store.Get(ctx, name)
}

func newMeasuredSite(b *testing.B) *site {
	bin, err := postgres.Find()
	require.NoError(b, err)
	b.ReportMetric(0, "ns/op")
	return newSite(b, bin, newBucket(b))
}

// BenchmarkPieces cuts one log into as many pieces as a busy hour has, and as a day has. It replays them.
func BenchmarkPieces(b *testing.B) {
	s := newMeasuredSite(b)
	end := s.finishWithOrders(300000)
	for name, count := range map[string]int{"hour-s": piecesOfADay / 24, "day-s": piecesOfADay} {
		store := newBucket(b)
		s.cutInto(store, end, count)
		began := time.Now()
		cut, err := choose(b, farStore{store}, s.bases, end)
		require.NoError(b, err)
		_, _, err = s.replay(cut)
		require.NoError(b, err)
		b.ReportMetric(time.Since(began).Seconds(), name)
	}
}

// BenchmarkAbsentBucket reports the live heap after 30 MB of log that the bucket has refused, and after 300 MB.
func BenchmarkAbsentBucket(b *testing.B) {
	s := newMeasuredSite(b)
	s.store.set(refuses)
	for i, name := range []string{"first-MiB", "tenfold-MiB"} {
		for range 1 + 8*i {
			s.exec("INSERT INTO orders SELECT generate_series(1, 500000)")
		}
		var peak uint64
		for failed := s.store.failed.Load(); s.store.failed.Load() < failed+3; {
			var stats runtime.MemStats
			runtime.GC()
			runtime.ReadMemStats(&stats)
			peak = max(peak, stats.HeapAlloc)
		}
		b.ReportMetric(float64(peak)/(1<<20), name)
	}
}
