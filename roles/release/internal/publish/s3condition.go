// This file implements conditional writes to S3, and the probe that finds out how a server treats them.

package publish

import (
	"context"
	"errors"
	"net/http"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// condition makes a write succeed only if the object is at the given revision. An empty revision requires that the object does not exist.
type condition struct {
	revision model.Revision
	// If unquoted is true, the ETag is sent without quotes. Ceph needs that, because it compares If-Match with the ETag without removing the quotes that
	// HTTP requires.
	unquoted bool
}

type unquotedKey struct{}

func (c condition) apply(ctx context.Context, opts *minio.PutObjectOptions) context.Context {
	switch {
	case c.revision == "":
		opts.SetMatchETagExcept("*")
	case c.unquoted:
		return context.WithValue(ctx, unquotedKey{}, c.revision)
	default:
		opts.SetMatchETag(string(c.revision))
	}
	return ctx
}

// unquoting adds an If-Match header without quotes, which the S3 client library cannot send. S3 does not require that header to be signed.
type unquoting struct{ next http.RoundTripper }

// RoundTrip implements http.RoundTripper.
func (u unquoting) RoundTrip(r *http.Request) (*http.Response, error) {
	if revision, ok := r.Context().Value(unquotedKey{}).(model.Revision); ok && r.Method == http.MethodPut {
		r = r.Clone(r.Context())
		r.Header.Set("If-Match", string(revision))
	}
	return u.next.RoundTrip(r)
}

const probeBody = "{}\n"

// errConditions means that the S3 server does not support conditional writes well enough for publishing.
var errConditions = errors.New("the bucket is unsuitable for publishing")

// CheckConditions tests the S3 server's conditional writes, which keep a former coordinator from overwriting
// a channel's pointer. It returns an error only if they prove inadequate. An inconclusive test returns nil.
func (s *S3) CheckConditions(ctx context.Context) error {
	if err := s.probe(ctx); errors.Is(err, errConditions) {
		return err
	}
	return nil
}

// probe checks once that the server implements conditional writes correctly. If it refused a valid condition, a channel
// pointer could never be updated. If it ignored conditions, a paused coordinator could overwrite a newer pointer.
func (s *S3) probe(ctx context.Context) error {
	if s.probed.Load() {
		return nil
	}
	select { // Take the lock, because concurrent probes would disturb each other.
	case s.probing <- struct{}{}:
		defer func() { <-s.probing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if s.probed.Load() {
		return nil
	}
	key := s.key(".forgeyard-probe")
	if err := s.putJSON(ctx, key, []byte(probeBody), condition{}); err != nil && !isConflict(err) {
		return s.classify(key, err)
	}
	unquoted, err := s.probeMatch(ctx, key)
	if err != nil {
		return s.classify(key, err)
	}
	for _, wrong := range []model.Revision{"", "00000000000000000000000000000000"} {
		switch err := s.putJSON(ctx, key, []byte(probeBody), condition{wrong, unquoted}); {
		case err == nil:
			return model.Refusef("%w: the server of bucket %s ignores conditional writes (If-Match, If-None-Match), so its pointers cannot be fenced",
				errConditions, s.bucket)
		case !isConflict(err):
			return s.classify(key, err)
		}
	}
	s.unquoted.Store(unquoted)
	s.probed.Store(true)
	return nil
}

// probeMatch finds out whether the S3 server expects the ETag in If-Match with or without quotes. It tries both forms on the test object at key.
func (s *S3) probeMatch(ctx context.Context, key string) (unquoted bool, err error) {
	before, err := s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	if err != nil {
		return false, err
	}
	for _, unquoted := range []bool{false, true} {
		err := s.putJSON(ctx, key, []byte(probeBody), condition{model.Revision(before.ETag), unquoted})
		if minio.ToErrorResponse(err).StatusCode != http.StatusPreconditionFailed {
			return unquoted, err
		}
	}
	// Read the ETag again, because another daemon may have rewritten the probe object meanwhile. In an
	// encrypted bucket, every write changes the ETag.
	after, err := s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	switch {
	case err != nil:
		return false, err
	case after.ETag != before.ETag:
		return false, errors.New("another probe of the bucket overwrote the test object meanwhile")
	}
	return false, model.Refusef("%w: the server of bucket %s refuses a write whose If-Match is right, with and without quotes, so its pointers could not move",
		errConditions, s.bucket)
}
