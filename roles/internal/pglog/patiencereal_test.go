//go:build e2e

// This file restores a day's pieces from MinIO, through a front that limits, cuts and refuses requests.

package pglog

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/forgeyard/forgeyard/testkit/miniotest"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

// finishWithOrders stores so many orders, and stops the receiver.
func (s *site) finishWithOrders(n int) Target {
	s.exec(fmt.Sprintf("INSERT INTO orders SELECT generate_series(1, %d)", n))
	defer s.cancel()
	return s.flush()
}

// cutInto stores the WAL up to a target again, in so many pieces.
func (s *site) cutInto(store Store, end Target, count int) {
	ctx, key := s.t.Context(), s.history.Key
	p, err := s.choose(end)
	require.NoError(s.t, err)
	var log []byte
	require.NoError(s.t, p.download(ctx, key, func(piece part, content []byte) error {
		log = append(log[:max(0, int(piece.start)-int(p.parts[0].start))], content...)
		return nil
	}))
	label, err := p.shelf.get(ctx, key, labels, p.label)
	require.NoError(s.t, err)
	into, at := shelf{store: store, history: s.history.ID}, p.parts[0].start
	require.NoError(s.t, into.put(ctx, key, labels, p.label, label))
	var uploads errgroup.Group
	uploads.SetLimit(8)
	for content := range slices.Chunk(log, len(log)/count) {
		next := piece(at, at+Position(len(content)), time.Now())
		uploads.Go(func() error { return into.put(ctx, key, pieces, next, content) })
		at = next.end
	}
	require.NoError(s.t, uploads.Wait())
}

// crowdedFront allows 100 requests a second, and cuts one download in a hundred. It refuses everything for 20 s from
// the thousandth request on.
type crowdedFront struct {
	bucket                  http.Handler
	allowed                 *rate.Limiter
	served, cut, overLimits atomic.Int64
	outage                  atomic.Pointer[time.Time] // its start
}

func (f *crowdedFront) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if outage := f.outage.Load(); outage != nil && time.Since(*outage) < 20*time.Second || !f.allowed.Allow() {
		f.overLimits.Add(1)
		http.Error(w, "<Error><Code>SlowDown</Code></Error>", http.StatusServiceUnavailable)
		return
	}
	n := f.served.Add(1)
	if n == 1000 {
		f.outage.Store(new(time.Now()))
	}
	if n%100 != 0 {
		f.bucket.ServeHTTP(w, r)
		return
	}
	whole := httptest.NewRecorder()
	f.bucket.ServeHTTP(whole, r)
	for name, values := range whole.Header() {
		w.Header()[name] = values
	}
	f.cut.Add(1)
	_, _ = w.Write(whole.Body.Bytes()[:whole.Body.Len()/2]) // The server closes the connection after a short answer.
}

func TestPiecesOfADayRestoreFromACrowdedBucket(t *testing.T) {
	t.Parallel()
	bin, err := postgres.Find()
	require.NoError(t, err)
	s, bucket := newSite(t, bin, newBucket(t)), miniotest.New(t, nil)
	open := func(address string) Store {
		store, err := OpenBucket("s3:"+address+"/"+bucket.Name, map[string]string{
			"AWS_ACCESS_KEY_ID": miniotest.AccessKey, "AWS_SECRET_ACCESS_KEY": miniotest.SecretKey,
		}, "db/production")
		require.NoError(t, err)
		return store
	}
	const orders = 100000
	end := s.finishWithOrders(orders)
	s.cutInto(open(bucket.Client.EndpointURL().String()), end, piecesOfADay)
	forward := httputil.NewSingleHostReverseProxy(bucket.Client.EndpointURL())
	front := &crowdedFront{bucket: forward, allowed: rate.NewLimiter(100, 10)}
	server := httptest.NewServer(front)
	defer server.Close()

	s.store = &faultyStore{Store: open(server.URL)}
	s.requireRestores(end, orders)
	require.NotNil(t, front.outage.Load())
	require.GreaterOrEqual(t, front.cut.Load(), int64(piecesOfADay/100))
	require.Less(t, front.overLimits.Load(), int64(piecesOfADay/10))
}
