// This file checks that an S3 bucket works. It runs a trial before the bucket is first used, and periodic health checks afterwards.

package artifact

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
)

const (
	// probeName is the name of the object that Health writes to test the bucket.
	probeName = "clock"
	// probeEvery is how long Health skips its test write after any successful write. Writes are the most expensive S3 requests.
	probeEvery = 30 * time.Minute
)

// Health implements Store.
func (s *s3Store) Health(ctx context.Context) error {
	check := s.admit.pass // Like checkMarker, this check reads the marker object that names the artifact store's owner.
	if s.admit.passed() {
		check = s.checkMarker
	}
	if err := check(ctx); err != nil || s.traffic.WroteWithin(probeEvery) {
		return err
	}
	// Do not treat throttling as a failure. All daemons write this same object, so the S3 service may rate-limit the write.
	if err := s.putNamed(ctx, probeName, []byte("now\n"), s3http.PutOptions()); !isThrottled(err) {
		return explainS3(err)
	}
	return nil
}

// TryBucket tests an s3 URL by sending each kind of request that the artifact store needs. It uses a temporary
// object, and does not touch the object that records the store's owner. For a directory it only validates the URL.
func TryBucket(ctx context.Context, rawURL string, opts Options) error {
	opened, err := open(rawURL, fsm.ClusterID{}, opts.withDefaults())
	if err != nil {
		return err
	}
	defer opened.Close()
	s, ok := opened.(*s3Store)
	if !ok {
		return nil
	}
	return explainS3(s.object(s.prefix + "trial-" + rand.Text()).Try(ctx))
}
