// The S3 publisher: files are written with If-None-Match, the pointer PROJECT/NAME.json with If-Match.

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

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// digestHeader holds an object's SHA-256, so that an existing file is compared without a download.
const digestHeader = "X-Amz-Meta-Sha256"

// S3 publishes into a bucket.
type S3 struct {
	client *minio.Core
	bucket string
	prefix string
	probed atomic.Bool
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
		Creds: creds, Secure: q.Get("insecure") != "true", Region: region, Transport: transport,
		// A repeated conditional write would report the success of the first one as a conflict.
		MaxRetries: 1,
	})
	if err != nil {
		return nil, fmt.Errorf("the URL's endpoint: %w", err)
	}
	return &S3{client: client, bucket: u.Host, prefix: strings.Trim(u.Path, "/")}, nil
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
	body, err := open(ctx)
	if err != nil {
		return err
	}
	defer body.Close()
	opts := conditional("")
	opts.ContentType = cmp.Or(mime.TypeByExtension(path.Ext(f.Name)), "application/octet-stream")
	opts.UserMetadata = map[string]string{digestHeader: f.Digest.String()}
	if err = s.put(ctx, key, body, f.Size, f.Digest, opts); isConflict(err) {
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

// SwapPointer implements model.Publisher. The body counts its writes, so no earlier ETag recurs.
func (s *S3) SwapPointer(ctx context.Context, p model.Pointer, old model.Revision) error {
	if err := s.probe(ctx); err != nil {
		return err
	}
	key := s.key(p.Project, p.Channel+".json")
	err := s.putJSON(ctx, key, encodePointer(p), old)
	if isConflict(err) || isMissing(err) {
		return model.ErrPointerChanged
	}
	return s.classify(key, err)
}

// probe checks once that the server enforces both conditions. A server that ignores them could not refuse a
// paused coordinator. The probe object never changes, so several daemons may probe at once.
func (s *S3) probe(ctx context.Context) error {
	if s.probed.Load() {
		return nil
	}
	key, body := s.key(".forgeyard-probe"), []byte("{}\n")
	if err := s.putJSON(ctx, key, body, ""); err != nil && !isConflict(err) {
		return s.classify(key, err)
	}
	for _, wrong := range []model.Revision{"", "00000000000000000000000000000000"} {
		switch err := s.putJSON(ctx, key, body, wrong); {
		case err == nil:
			return model.Refusef("the server of bucket %s ignores conditional writes (If-Match, If-None-Match), so its pointers cannot be fenced", s.bucket)
		case !isConflict(err):
			return s.classify(key, err)
		}
	}
	s.probed.Store(true)
	return nil
}

func (s *S3) putJSON(ctx context.Context, key string, body []byte, old model.Revision) error {
	opts := conditional(old)
	opts.ContentType, opts.CacheControl = "application/json", "no-cache"
	return s.put(ctx, key, bytes.NewReader(body), int64(len(body)), artifact.DigestOf(body), opts)
}

// put signs the body's hash, which the server checks.
func (s *S3) put(ctx context.Context, key string, body io.Reader, size int64, d artifact.Digest, opts minio.PutObjectOptions) error {
	_, err := s.client.PutObject(ctx, s.bucket, key, body, size, "", hex.EncodeToString(d.Bytes()), opts)
	return err
}

// conditional returns the options of a write that succeeds only at revision old; "" means that the key is absent.
func conditional(old model.Revision) minio.PutObjectOptions {
	opts := minio.PutObjectOptions{DisableContentSha256: true}
	if old == "" {
		opts.SetMatchETagExcept("*")
	} else {
		opts.SetMatchETag(string(old))
	}
	return opts
}

func isMissing(err error) bool { return minio.ToErrorResponse(err).Code == minio.NoSuchKey }

func isConflict(err error) bool {
	status := minio.ToErrorResponse(err).StatusCode
	return status == http.StatusPreconditionFailed || status == http.StatusConflict
}

// classify adds the object to an error, and marks the server's permanent refusals.
func (s *S3) classify(key string, err error) error {
	answer := minio.ToErrorResponse(err)
	switch {
	case err == nil, errors.Is(err, model.ErrRefused):
		return err
	case isMissing(err), isConflict(err), answer.Code == "RequestTimeout": // a concurrent write, or a slow one
	case permanent(answer.StatusCode):
		return model.Refusef("%s: %s: %w", s.where(key), answer.Code, err)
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
