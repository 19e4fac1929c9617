// Checking that a bucket can be used: the probe of a running store, and the trial before a bucket is first used.

package artifact

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
)

const (
	// probeName is the object that Health writes. Earlier releases write it to read the server's time.
	probeName = "clock"
	// probeEvery is how long a successful write spares Health its own, because writes are the expensive requests.
	probeEvery = 30 * time.Minute
)

// Health: see Store.
func (s *s3Store) Health(ctx context.Context) error {
	check := s.admit.pass // It reads the marker too.
	if s.admit.passed() {
		check = s.checkMarker
	}
	if err := check(ctx); err != nil || s.traffic.wroteWithin(probeEvery) {
		return err
	}
	if err := s.putNamed(ctx, probeName, []byte("now\n"), putOptions()); !isThrottled(err) { // Other daemons write the same key.
		return explainS3(err)
	}
	return nil
}

// TryBucket makes each kind of request that a store needs at an s3 URL, on one object that it removes again.
// It neither reads nor writes the marker. For a directory it checks only the URL.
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
	name, conditional := "trial-"+rand.Text(), putOptions()
	conditional.SetMatchETagExcept("*")
	err = s.putNamed(ctx, name, []byte(name), conditional)
	if s3client.Unimplemented(err) {
		err = s.putNamed(ctx, name, []byte(name), putOptions())
	}
	if err != nil {
		return explainS3(err)
	}
	err = s.tryObject(ctx, s.prefix+name)
	if removal := s.remove(context.WithoutCancel(ctx), s.prefix+name); err == nil {
		return removal
	}
	return err
}

// tryObject lists and reads an existing object, and begins to replace it by an upload in parts.
func (s *s3Store) tryObject(ctx context.Context, key string) error {
	listed := false
	for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: key, Recursive: true}) {
		if o.Err != nil {
			return explainS3(o.Err)
		}
		listed = true
	}
	if !listed && ctx.Err() == nil {
		return ErrRefused.Because("the bucket does not list an object that was just written").Hinted("use a bucket with consistent listings")
	}
	body, _, _, err := s.client.GetObject(ctx, s.bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return explainS3(err)
	}
	_, err = io.Copy(io.Discard, body)
	if err := errors.Join(err, body.Close()); err != nil {
		return explainS3(err)
	}
	// The largest request that the store ever makes shows the size limit of a proxy.
	part := make([]byte, partSize)
	md5, _ := s3client.ContentMD5(bytes.NewReader(part)) // Reading from memory cannot fail.
	id, err := s.client.NewMultipartUpload(ctx, s.bucket, key, putOptions())
	if err != nil {
		return explainS3(err)
	}
	_, err = s.client.PutObjectPart(ctx, s.bucket, key, id, 1, bytes.NewReader(part), partSize,
		minio.PutObjectPartOptions{Md5Base64: md5, DisableContentSha256: true})
	if aborted := s.client.AbortMultipartUpload(context.WithoutCancel(ctx), s.bucket, key, id); err == nil {
		err = aborted
	}
	return explainS3(err)
}
