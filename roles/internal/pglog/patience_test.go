// This file tests that a restore outlasts a bucket that limits, cuts and refuses its requests.

package pglog

import (
	"context"
	"encoding/xml"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"
	"golang.org/x/time/rate"
)

// piecesOfADay is the number of pieces that a busy server stores in a day.
const piecesOfADay = 28800

// crowdedStore answers 25 ms later, and allows 100 requests a second. It cuts one download in a hundred, and refuses
// everything from its 30th second to its 50th.
type crowdedStore struct {
	names              []string
	began              time.Time
	allowed            *rate.Limiter
	downloads, refused atomic.Int64
	Store              // nil; a restore only reads
}

func (s *crowdedStore) admit() error {
	time.Sleep(25 * time.Millisecond)
	if age := time.Since(s.began); (age < 30*time.Second || age > 50*time.Second) && s.allowed.Allow() {
		return nil
	}
	s.refused.Add(1)
	return minio.ErrorResponse{StatusCode: http.StatusServiceUnavailable, Code: "SlowDown"}
}

func (s *crowdedStore) Get(_ context.Context, name string) ([]byte, error) {
	if err := s.admit(); err != nil {
		return nil, err
	}
	if s.downloads.Add(1)%100 == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	return []byte(name), nil
}

func (s *crowdedStore) List(_ context.Context, _, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		first, found := slices.BinarySearch(s.names, after)
		if found {
			first++
		}
		for page := range slices.Chunk(s.names[first:], 10) {
			if err := s.admit(); err != nil {
				yield("", err)
				return
			}
			for _, name := range page {
				if !yield(name, nil) {
					return
				}
			}
		}
	}
}

func collect(t *testing.T, s Store) (names []string) {
	for name, err := range s.List(t.Context(), "folder", "") {
		require.NoError(t, err)
		names = append(names, name)
	}
	return names
}

func TestReadsOfADayOutlastACrowdedBucketAndSlowDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		crowded := &crowdedStore{began: time.Now(), allowed: rate.NewLimiter(100, 10)}
		for i := range piecesOfADay {
			crowded.names = append(crowded.names, fmt.Sprintf("%05d", i))
		}
		store := withPatience(crowded)
		require.Equal(t, crowded.names, collect(t, store))
		require.Positive(t, crowded.refused.Swap(0), "the listing has met the outage")

		crowded.began = time.Now()
		failures := make(chan error)
		for part := range slices.Chunk(crowded.names, piecesOfADay/readAhead) {
			go func() {
				var err error
				for i := 0; i < len(part) && err == nil; i++ {
					_, err = store.Get(t.Context(), part[i])
				}
				failures <- err
			}()
		}
		for range readAhead {
			require.NoError(t, <-failures)
		}
		require.Less(t, crowded.refused.Load(), int64(piecesOfADay/20))
		require.Less(t, time.Since(crowded.began), piecesOfADay/100*time.Second*3/2, "it uses most of its allowance")
	})
}

type failingStore struct {
	Store
	err error
}

func (s failingStore) Get(context.Context, string) ([]byte, error) { return nil, s.err }

func TestOnlyAPassingFailureIsRepeated(t *testing.T) {
	for err, mayPass := range map[error]bool{
		io.ErrUnexpectedEOF: true,
		ErrDamaged:          false,
		minio.ErrorResponse{StatusCode: http.StatusTooManyRequests}: true,
		minio.ErrorResponse{StatusCode: http.StatusBadGateway}:      true,
		minio.ErrorResponse{StatusCode: http.StatusForbidden}:       false,
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, failure := withPatience(failingStore{err: err}).Get(t.Context(), "piece")
			require.ErrorIs(t, failure, err)
			require.Equal(t, mayPass, time.Since(began) > patience, err)
		})
	}
}

func TestListingContinuesWhereItsSecondVersionCannotPage(t *testing.T) {
	names := strings.Fields("a b c d e")
	for _, fault := range []string{"no token", "an ignored token", "a refused token"} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			query := r.URL.Query()
			if fault == "a refused token" && query.Has("continuation-token") {
				http.Error(w, "<Error><Code>InvalidArgument</Code></Error>", http.StatusBadRequest)
				return
			}
			type content struct{ Key string }
			var page struct {
				XMLName               xml.Name `xml:"ListBucketResult"`
				IsTruncated           bool
				NextContinuationToken string
				Contents              []content
			}
			for _, name := range names {
				if key := query.Get("prefix") + name; key > query.Get("marker") && len(page.Contents) < 2 {
					page.Contents, page.IsTruncated = append(page.Contents, content{key}), name != "e"
				}
			}
			if fault != "no token" {
				page.NextContinuationToken = "token"
			}
			_ = xml.NewEncoder(w).Encode(page) // The client reports a failure.
		}))
		keys := map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_REGION": "us-east-1"}
		store, err := OpenBucket("s3:"+server.URL+"/backups", keys, "db/production")
		require.NoError(t, err)
		require.Equal(t, names, collect(t, store), fault)
		server.Close()
	}
}
