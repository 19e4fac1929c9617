// This file tests the contract that every store must meet.

package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
)

func TestGetReturnsWhatPutStored(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		for i, n := range []int{0, 1, spoolAbove - 1, spoolAbove, spoolAbove + 1, 17 << 20} {
			b := content(i, n)
			d := put(t, r, b)
			holds(t, r, b)
			blob, err := r.Stat(t.Context(), d)
			require.NoError(t, err)
			require.EqualValues(t, n, blob.Size)
			now, err := r.Now(t.Context())
			require.NoError(t, err)
			require.WithinDuration(t, now, blob.Modified, time.Minute)
		}
		require.Len(t, all(t, r), 6)
		require.NoError(t, r.Health(t.Context()))
	})
}

func TestMissingBlobIsAPermanentError(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		_, _, err := r.Get(t.Context(), model.DigestOf([]byte("never")))
		require.ErrorIs(t, err, ErrMissing)
		require.False(t, Retryable(err))
		_, err = r.Stat(t.Context(), model.DigestOf([]byte("never")))
		require.ErrorIs(t, err, ErrMissing)
		gone, err := r.Delete(t.Context(), model.DigestOf([]byte("never")), time.Now())
		require.NoError(t, err)
		require.True(t, gone)
	})
}

func TestRefusedPutStoresNothing(t *testing.T) {
	failure := errors.New("the client went away")
	eachStore(t, func(t *testing.T, r *rig) {
		for name, c := range map[string]struct {
			source io.Reader
			want   Want
			err    error
		}{
			"other digest":       {bytes.NewReader([]byte("abc")), Want{Digest: model.DigestOf([]byte("abd"))}, ErrMismatch},
			"too large":          {bytes.NewReader([]byte("abcd")), Want{Limit: 3}, ErrTooLarge},
			"too large by far":   {bytes.NewReader(content(1, spoolAbove*2)), Want{Limit: spoolAbove + 5}, ErrTooLarge},
			"source fails":       {broken([]byte("abc"), failure), Want{}, failure},
			"large source fails": {broken(content(2, spoolAbove*2), failure), Want{}, failure},
		} {
			_, err := r.Put(t.Context(), c.source, c.want)
			require.ErrorIs(t, err, c.err, name)
			require.False(t, Retryable(err), name)
		}
		_, err := r.Put(ctxDone(), bytes.NewReader([]byte("abc")), Want{})
		require.Error(t, err)
		require.Empty(t, all(t, r))
		b := []byte("abc")
		_, err = r.Put(t.Context(), bytes.NewReader(b), Want{Digest: model.DigestOf(b), Limit: 3})
		require.NoError(t, err)
		holds(t, r, b)
	})
}

func TestConcurrentPutsOfTheSameBlobSucceed(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		other, err := r.open(t, r.own)
		require.NoError(t, err)
		b := content(7, 100_000)
		var wg sync.WaitGroup
		errs := make([]error, 16)
		for i := range errs {
			wg.Go(func() {
				s := []Store{r, other}[i%2]
				if _, errs[i] = s.Put(t.Context(), bytes.NewReader(b), Want{}); errs[i] == nil {
					_, errs[i] = ReadAll(t.Context(), s, model.DigestOf(b), 100_000)
				}
			})
		}
		wg.Wait()
		require.NoError(t, errors.Join(errs...))
		require.Len(t, all(t, r), 1)
		holds(t, other, b)
	})
}

func TestListIsOrderedAndResumes(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		want := make([]model.Digest, 120)
		require.NoError(t, parallel.Each(t.Context(), parallel.Requests, len(want), func(ctx context.Context, i int) error {
			b, err := r.Put(ctx, strings.NewReader(fmt.Sprint("blob ", i)), Want{})
			want[i] = b.Digest
			return err
		}))
		slices.SortFunc(want, model.Digest.Compare)
		var got []model.Digest
		for _, b := range all(t, r) {
			got = append(got, b.Digest)
		}
		require.Equal(t, want, got)

		got = nil
		stop := errors.New("enough")
		collect := func(b Blob) error {
			got = append(got, b.Digest)
			if len(got) == 7 {
				return stop
			}
			return nil
		}
		require.ErrorIs(t, r.List(t.Context(), want[49], collect), stop)
		require.Equal(t, want[50:57], got)
		require.Error(t, r.List(ctxDone(), model.Digest{}, func(Blob) error { return nil }))
	})
}

func TestDeleteKeepsRecentBlobs(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		old, young := []byte("old"), []byte("young")
		put(t, r, old)
		r.pass(3 * time.Hour)
		put(t, r, young)
		limit := cutoff(t, r, 2*time.Hour)
		gone, err := r.Delete(t.Context(), model.DigestOf(young), limit)
		require.NoError(t, err)
		require.False(t, gone)
		gone, err = r.Delete(t.Context(), model.DigestOf(old), limit)
		require.NoError(t, err)
		require.True(t, gone)
		holds(t, r, young)
		_, err = r.Stat(t.Context(), model.DigestOf(old))
		require.ErrorIs(t, err, ErrMissing)
		require.Len(t, all(t, r), 1)
	})
}

func TestPutRefreshesTheTimestampOfAnExistingBlob(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		for name, renew := range map[string]func(b []byte) error{
			"put": func(b []byte) error {
				_, err := r.Put(t.Context(), bytes.NewReader(b), Want{})
				return err
			},
			"renew": func(b []byte) error {
				_, err := Renew(t.Context(), r, model.DigestOf(b))
				return err
			},
		} {
			b := []byte(name)
			put(t, r, b)
			first := all(t, r)
			require.NoError(t, renew(b)) // The blob was stored recently, so Renew need not rewrite it.
			require.Equal(t, first, all(t, r), "a fresh blob is not stored anew")
			r.pass(3 * time.Hour)
			require.NoError(t, renew(b))
			gone, err := r.Delete(t.Context(), model.DigestOf(b), cutoff(t, r, MinGrace))
			require.NoError(t, err)
			require.False(t, gone, "%s: a blob just stored again was deleted", name)
			holds(t, r, b)
			_, err = r.Tidy(t.Context(), cutoff(t, r, MinGrace))
			require.NoError(t, err)
			holds(t, r, b)
			r.pass(3 * time.Hour)
			gone, err = r.Delete(t.Context(), model.DigestOf(b), cutoff(t, r, MinGrace))
			require.NoError(t, err)
			require.True(t, gone)
			require.Empty(t, all(t, r))
		}
		_, err := Renew(t.Context(), r, model.DigestOf([]byte("never")))
		require.ErrorIs(t, err, ErrMissing)
	})
}

// A blob must exist after Put has confirmed it, no matter how many deletions of its old copy run at the same time.
func TestConcurrentDeleteNeverRemovesANewlyPutBlob(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		rounds := 60
		if r.distant {
			rounds = 3
		}
		for round := range rounds {
			b := content(round, 2000)
			put(t, r, b)
			r.pass(3 * time.Hour)
			limit := cutoff(t, r, MinGrace)
			var wg sync.WaitGroup
			errs := make([]error, 4)
			for i := range errs {
				wg.Go(func() {
					if i > 0 {
						_, errs[i] = r.Delete(t.Context(), model.DigestOf(b), limit)
						return
					}
					if _, errs[i] = r.Put(t.Context(), bytes.NewReader(b), Want{}); errs[i] == nil {
						_, errs[i] = ReadAll(t.Context(), r, model.DigestOf(b), 2000)
					}
				})
			}
			wg.Wait()
			require.NoError(t, errors.Join(errs...), "round %d", round)
			holds(t, r, b)
		}
	})
}

func TestDeletingABlobDoesNotInterruptItsOpenReaders(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		b := content(1, 3000)
		d := put(t, r, b)
		body, size, err := r.Get(t.Context(), d)
		require.NoError(t, err)
		defer body.Close()
		r.pass(3 * time.Hour)
		gone, err := r.Delete(t.Context(), d, cutoff(t, r, MinGrace))
		require.NoError(t, err)
		require.True(t, gone)
		got, err := io.ReadAll(body)
		require.NoError(t, err)
		require.EqualValues(t, len(got), size)
		require.Equal(t, b, got)
	})
}

func TestReadDetectsACorruptBlob(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		b := content(3, 10_000)
		d := put(t, r, b)
		r.rot(d)
		body, _, err := r.Get(t.Context(), d)
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, body)
		require.ErrorIs(t, err, ErrCorrupt)
		require.False(t, Retryable(err))
		require.NoError(t, body.Close())
		_, err = ReadAll(t.Context(), r, d, 10_000)
		require.ErrorIs(t, err, ErrCorrupt)

		r.pass(Fresh)
		put(t, r, b) // Storing the blob again repairs it.
		holds(t, r, b)
	})
}

func TestStoreBelongsToOneCluster(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		put(t, r, []byte("ours"))
		_, err := r.open(t, cluster.NewClusterID())
		require.ErrorIs(t, err, ErrOtherCluster)
		require.ErrorContains(t, err, r.own.String())
		again, err := r.open(t, r.own)
		require.NoError(t, err)
		holds(t, again, []byte("ours"))
	})
}

func TestOnlyOneClusterWinsTheRaceToClaimAStore(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		empty := &rig{url: r.url + "x"} // Use a different directory, which no cluster owns yet.
		if s, ok := r.Store.(*s3Store); ok {
			empty.url = "s3://" + s.bucket + "/other?insecure=true&endpoint=" + s.client.EndpointURL().Host
		}
		stores, errs := make([]Store, 8), make([]error, 8)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() { stores[i], errs[i] = empty.open(t, cluster.NewClusterID()) })
		}
		wg.Wait()
		won := 0
		for i, err := range errs {
			// If the bucket lacks conditional writes, several clusters may think that they have claimed it. The
			// losers find out at the next health check.
			if err == nil && r.distant {
				err = stores[i].Health(t.Context())
			}
			if err == nil {
				won++
				continue
			}
			require.ErrorIs(t, err, ErrOtherCluster)
		}
		require.Equal(t, 1, won)
	})
}

func TestInvalidStoreURLsAreRefused(t *testing.T) {
	own := cluster.NewClusterID()
	for _, url := range []string{
		"", "/var/blobs", "http://x/", "file://host/dir", "file:relative", "file:///dir?x=1", "s3://", "s3:///prefix",
		"s3://bucket?insecure=maybe", "s3://bucket?secret=1", "s3://key:" + secret + "@bucket/", "s3://bucket?endpoint=a/b", "%%" + secret,
	} {
		_, err := Open(t.Context(), url, own, Options{})
		require.ErrorIs(t, err, ErrURL, url)
		require.NotContains(t, err.Error(), secret)
	}
	_, err := Open(t.Context(), "file://"+t.TempDir(), [16]byte{}, Options{})
	require.Error(t, err)
}

func TestDigestRoundTripsAsText(t *testing.T) {
	d := model.DigestOf([]byte("x"))
	text, err := d.MarshalText()
	require.NoError(t, err)
	var back model.Digest
	require.NoError(t, back.UnmarshalText(text))
	require.Equal(t, d, back)
	fromBytes, err := model.DigestFromBytes(d.Bytes())
	require.NoError(t, err)
	require.Equal(t, d, fromBytes)
	require.True(t, model.Digest{}.IsZero())
	for _, bad := range []string{"", "sha256:", d.Hex(), "sha256:" + d.Hex()[1:], "sha256:" + d.Hex() + "0", "sha256:" + string(bytes.ToUpper([]byte(d.Hex()))), "md5:" + d.Hex()} {
		_, err := model.ParseDigest(bad)
		require.Error(t, err, bad)
	}
	_, err = model.DigestFromBytes(nil)
	require.Error(t, err)
}
