// This file opens an S3 store: its URL, its credentials and the object that records which cluster owns it (the marker).

package artifact

import (
	"context"
	"errors"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// s3Retries is the number of attempts of a request. The pauses between them grow, and are shorter than a second.
const s3Retries = 3

func openS3(u *url.URL, owner fsm.ClusterID, opts Options) (*s3Store, error) {
	q := u.Query()
	for k := range q {
		switch k {
		case "endpoint", "region", "insecure":
		default:
			return nil, ErrURL.Because("an s3 store's URL may have only the parameters endpoint, region and insecure")
		}
	}
	insecure := q.Get("insecure")
	if u.Host == "" || insecure != "" && insecure != "true" && insecure != "false" {
		return nil, ErrURL.Because("an s3 store's URL must have the form s3://bucket/prefix?endpoint=host:port&region=name&insecure=true|false")
	}
	endpoint := q.Get("endpoint")
	if endpoint == "" {
		endpoint = "s3.amazonaws.com"
	}
	region := s3client.Region(q.Get("region"), endpoint)
	transport := s3http.NewTransport(opts.TLS)
	traffic := &s3http.Observer{Next: transport, Logger: opts.Logger, Failed: opts.Failed}
	client, err := minio.NewCore(endpoint, &minio.Options{
		Creds: chooseCredentials(opts, endpoint, region), Secure: insecure != "true", Transport: traffic, Region: region,
		MaxRetries: s3Retries, BucketLookup: minio.BucketLookupAuto,
	})
	if err != nil {
		// Do not include the library's error, because it would quote the endpoint.
		return nil, ErrURL.Because("the endpoint of the s3 store's URL is not host:port")
	}
	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		prefix += "/"
	}
	s := &s3Store{
		client: client, traffic: traffic, close: transport.CloseIdleConnections,
		bucket: u.Host, prefix: prefix, area: collected, spool: opts.Spool, owner: owner,
	}
	s.site, s.admit.check = opts.Site, s.claim
	return s, nil
}

func chooseCredentials(opts Options, endpoint, region string) *credentials.Credentials {
	if opts.Credentials != nil {
		return s3client.From(func() (credentials.Value, error) {
			c, err := opts.Credentials()
			return credentials.Value{AccessKeyID: c.AccessKey, SecretAccessKey: c.SecretKey, SessionToken: c.SessionToken}, err
		})
	}
	return s3client.Credentials(endpoint, region)
}

// claim checks the marker object, which records the cluster that owns the artifact store. If the bucket prefix is unused,
// it creates the marker. The write is conditional, so if two clusters race, one wins and the other gets an error.
func (s *s3Store) claim(ctx context.Context) error {
	err := s.checkMarker(ctx)
	if !errors.Is(err, errMarkerless) {
		return err
	}
	for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.blobs(), Recursive: true, MaxKeys: 1}) {
		if o.Err != nil {
			return explainS3(o.Err)
		}
		return ErrOtherCluster.Because("bucket %s holds blobs under %q, but has no marker object to say which cluster owns them", s.bucket, s.prefix)
	}
	if err := mayClaim(ctx, s.site); err != nil {
		return err
	}
	written := s.writeMarker(ctx)
	if err := s.checkMarker(ctx); written == nil || !errors.Is(err, errMarkerless) {
		return err
	}
	return explainS3(written)
}

// markerSettles is how long a cluster waits after writing its ownership marker, to see whether another
// cluster overwrites it. The wait is needed only for buckets without conditional writes.
const markerSettles = 2 * time.Second

// writeMarker records this cluster as the artifact store's owner, unless it already has one. If two clusters race on a bucket without
// conditional writes, the later write wins. The loser finds out when it rereads the marker after a pause, or at its next health check.
func (s *s3Store) writeMarker(ctx context.Context) error {
	text, opts := []byte(s.owner.String()+"\n"), s3http.PutOptions()
	opts.SetMatchETagExcept("*")
	switch err := s.putNamed(ctx, markerName, text, opts); {
	case lostToAnother(err):
		return nil
	case !s3client.Unimplemented(err):
		return err
	}
	if err := s.checkMarker(ctx); !errors.Is(err, errMarkerless) {
		return err
	}
	if err := s.putNamed(ctx, markerName, text, s3http.PutOptions()); err != nil {
		return err
	}
	return backoff.Sleep(ctx, markerSettles)
}

// errMarkerless means that the S3 prefix lacks the marker object that names the owning cluster. Only the code that claims the
// artifact store tests for this error. Other callers treat it as ErrUnavailable, because a restore of the bucket may be in progress.
var errMarkerless = errors.New("the marker object that records which cluster owns the artifact store is missing")

func (s *s3Store) checkMarker(ctx context.Context) error {
	body, _, _, err := s.client.GetObject(ctx, s.bucket, s.prefix+markerName, minio.GetObjectOptions{})
	if isNoKey(err) {
		return ErrUnavailable.Wrap(errMarkerless, "the marker object that records which cluster owns the artifact store is gone")
	}
	if err != nil {
		return explainS3(err)
	}
	defer body.Close()
	b, err := io.ReadAll(io.LimitReader(body, 64))
	if err != nil {
		return explainS3(err)
	}
	if other := strings.TrimSpace(string(b)); other != s.owner.String() {
		return ErrOtherCluster.Because("bucket %s with prefix %q belongs to cluster %.40q", s.bucket, s.prefix, other)
	}
	return nil
}
