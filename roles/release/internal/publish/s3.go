// This file implements the S3 publisher: files are written with If-None-Match, the pointer PROJECT/NAME.json with If-Match.

package publish

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"path"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// digestHeader holds an object's SHA-256, so that an existing file is compared without a download.
const digestHeader = "X-Amz-Meta-Sha256"

// These constants govern retries after a 429. Some S3 vendors accept only one write a second to a
// key, but the probe object and a pointer are written several times in a row.
const (
	throttlePause     = time.Second
	throttledAttempts = 3
)

// S3 publishes into a bucket.
type S3 struct {
	client *minio.Core
	bucket string
	prefix string

	probing  chan struct{} // a lock that is held while the server's conditional writes are being probed
	probed   atomic.Bool
	unquoted atomic.Bool // the server needs If-Match without quotes
}

// NewS3 returns the publisher of s3://bucket/prefix?endpoint=host:port&region=name&insecure=true.
// Without an access key the credentials come from the environment, the shared AWS credentials file or a role.
func NewS3(rawURL string, keys artifact.Credentials, transport http.RoundTripper) (*S3, error) {
	u, err := url.Parse(rawURL)
	if err != nil || u.Scheme != "s3" || u.Host == "" {
		return nil, errors.New("the URL is not s3://bucket/prefix")
	}
	q := u.Query()
	endpoint := cmp.Or(q.Get("endpoint"), "s3.amazonaws.com")
	region := s3client.Region(q.Get("region"), endpoint)
	creds := s3client.Credentials(endpoint, region)
	if keys.AccessKey != "" {
		creds = credentials.NewStaticV4(keys.AccessKey, keys.SecretKey, keys.SessionToken)
	}
	client, err := minio.NewCore(endpoint, &minio.Options{
		Creds: creds, Secure: q.Get("insecure") != "true", Region: region, Transport: unquoting{cmp.Or(transport, http.DefaultTransport)},
		// Turn off the client's retries. If a conditional write succeeded and were then retried, the retry would report a conflict.
		MaxRetries: 1,
	})
	if err != nil {
		return nil, fmt.Errorf("the URL's endpoint: %w", err)
	}
	return &S3{client: client, bucket: u.Host, prefix: strings.Trim(u.Path, "/"), probing: make(chan struct{}, 1)}, nil
}

func (s *S3) key(parts ...string) string { return path.Join(s.prefix, path.Join(parts...)) }
func (s *S3) where(key string) string    { return "s3://" + s.bucket + "/" + key }

// PutFile implements model.Publisher.
func (s *S3) PutFile(ctx context.Context, project, version string, f model.File, open model.Opener) error {
	if err := s.probe(ctx); err != nil {
		return err
	}
	key := s.key(project, version, f.Name)
	if err := s.confirm(ctx, key, f); !isMissing(err) {
		return s.classify(key, err)
	}
	err := s.put(ctx, key, f, open, condition{}, minio.PutObjectOptions{
		ContentType:  cmp.Or(mime.TypeByExtension(path.Ext(f.Name)), "application/octet-stream"),
		UserMetadata: map[string]string{digestHeader: f.Digest.String()},
	})
	if isConflict(err) {
		err = s.confirm(ctx, key, f)
	}
	return s.classify(key, err)
}

// confirm checks that an existing object has the content of f.
func (s *S3) confirm(ctx context.Context, key string, f model.File) error {
	info, err := s.client.StatObject(ctx, s.bucket, key, minio.StatObjectOptions{})
	if err != nil || info.Size == f.Size && info.Metadata.Get(digestHeader) == f.Digest.String() {
		return err
	}
	body, _, _, err := s.client.GetObject(ctx, s.bucket, key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	return sameContent(body, f, s.where(key))
}

// RemoveFile implements model.Remover.
func (s *S3) RemoveFile(ctx context.Context, project, version string, f model.File) error {
	key := s.key(project, version, f.Name)
	err := s.confirm(ctx, key, f)
	if err == nil {
		err = s.client.RemoveObject(ctx, s.bucket, key, minio.RemoveObjectOptions{})
	}
	if isMissing(err) || errors.Is(err, model.ErrRefused) {
		return nil
	}
	return s.classify(key, err)
}

// ReadPointer implements model.Publisher.
func (s *S3) ReadPointer(ctx context.Context, project, channel string) (model.Pointer, model.Revision, error) {
	key := s.key(project, channel+".json")
	body, info, _, err := s.client.GetObject(ctx, s.bucket, key, minio.GetObjectOptions{})
	if isMissing(err) {
		return model.Pointer{}, "", nil
	}
	if err != nil {
		return model.Pointer{}, "", s.classify(key, err)
	}
	defer body.Close()
	p, err := decodePointer(body, s.where(key))
	return p, model.Revision(info.ETag), err
}

// SwapPointer implements model.Publisher. The pointer contains a counter of its writes, so it never has the same ETag twice.
func (s *S3) SwapPointer(ctx context.Context, p model.Pointer, old model.Revision) error {
	if err := s.probe(ctx); err != nil {
		return err
	}
	key := s.key(p.Project, p.Channel+".json")
	err := s.putJSON(ctx, key, encodePointer(p), condition{old, s.unquoted.Load()})
	if isConflict(err) || isMissing(err) {
		return model.ErrPointerChanged
	}
	return s.classify(key, err)
}

func (s *S3) putJSON(ctx context.Context, key string, body []byte, c condition) error {
	open := func(context.Context) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	f := model.File{Size: int64(len(body)), Digest: artifactmodel.DigestOf(body)}
	for attempt := 1; ; attempt++ {
		err := s.put(ctx, key, f, open, c, minio.PutObjectOptions{ContentType: "application/json", CacheControl: "no-cache"})
		// A write that got 429 was not applied, so it is safe to repeat.
		if minio.ToErrorResponse(err).StatusCode != http.StatusTooManyRequests || attempt == throttledAttempts || backoff.Sleep(ctx, throttlePause) != nil {
			return err
		}
	}
}

// put uploads an object. It reads the content twice, the first time to compute Content-MD5, which
// buckets with Object Lock require. It also signs the content's SHA-256, which the server verifies.
func (s *S3) put(ctx context.Context, key string, f model.File, open model.Opener, c condition, opts minio.PutObjectOptions) error {
	body, err := open(ctx)
	if err != nil {
		return err
	}
	md5, err := s3client.ContentMD5(body)
	if err := errors.Join(err, body.Close()); err != nil {
		return err
	}
	if body, err = open(ctx); err != nil {
		return err
	}
	defer body.Close()
	opts.DisableContentSha256 = true
	ctx = c.apply(ctx, &opts)
	_, err = s.client.PutObject(ctx, s.bucket, key, body, f.Size, md5, hex.EncodeToString(f.Digest.Bytes()), opts)
	return err
}

func isMissing(err error) bool { return minio.ToErrorResponse(err).Code == minio.NoSuchKey }

func isConflict(err error) bool {
	status := minio.ToErrorResponse(err).StatusCode
	return status == http.StatusPreconditionFailed || status == http.StatusConflict
}

// classify adds the object's location to an S3 error. If a retry cannot succeed, the result wraps model.ErrRefused.
func (s *S3) classify(key string, err error) error {
	answer := minio.ToErrorResponse(err)
	switch {
	case err == nil, errors.Is(err, model.ErrRefused):
		return err
	// These errors come from a concurrent write or a slow one, so a retry can succeed.
	case isMissing(err), isConflict(err), answer.Code == "RequestTimeout":
	case s3client.Unimplemented(err):
		return model.Refusef("%w: its server does not implement conditional writes (If-Match, If-None-Match), so its pointers cannot be fenced: %s: %s",
			errConditions, s.where(key), s3client.Describe(answer))
	case s3client.RegionAdvice(answer) != "":
		return model.Refusef("%s: %s; %s", s.where(key), s3client.Describe(answer), s3client.RegionAdvice(answer))
	case permanent(answer.StatusCode):
		return model.Refusef("%s: %s", s.where(key), s3client.Describe(answer))
	}
	return fmt.Errorf("%s: %w", s.where(key), err)
}

// permanent reports whether an HTTP status says that the same request will never succeed.
func permanent(status int) bool {
	switch status {
	case http.StatusRequestTimeout, http.StatusConflict, http.StatusTooEarly, http.StatusTooManyRequests:
		return false
	}
	return status >= 300 && status < 500 || status == http.StatusNotImplemented
}
