// This file defines where the log is kept, and implements that with the bucket of a restic repository.

package pglog

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forgeyard/forgeyard/roles/internal/s3client"
)

// Store holds the histories of one server. Its methods are called concurrently.
type Store interface {
	// Put returns once an object is durable.
	Put(ctx context.Context, name string, content []byte) error
	// Get returns [ErrDamaged] if the object is missing.
	Get(ctx context.Context, name string) ([]byte, error)
	// List yields, in order, the names in a folder that sort after the given one. The top folder is "".
	List(ctx context.Context, folder, after string) iter.Seq2[string, error]
	Delete(ctx context.Context, names []string) error
}

// folderName is the folder of the logs in a restic repository. restic ignores it.
const folderName = "log"

type bucket struct {
	client       minio.Core
	downloads    minio.Core // repeats no request, because a patientStore must see each refusal
	name, prefix string
}

// OpenBucket returns the store of the subject `of` inside the restic repository at an address that begins with "s3:".
// The variables are restic's. It sends no request.
func OpenBucket(address string, variables map[string]string, of string) (Store, error) {
	location := strings.TrimPrefix(strings.TrimPrefix(address, "s3:"), "//")
	if !strings.HasPrefix(location, "http://") && !strings.HasPrefix(location, "https://") {
		location = "https://" + location
	}
	server, err := url.Parse(location)
	if err != nil {
		return nil, fmt.Errorf("the repository's address cannot be read: %w", err)
	}
	transport, err := minio.DefaultTransport(server.Scheme == "https")
	if err != nil {
		return nil, err
	}
	transport.MaxIdleConnsPerHost = readAhead
	options := &minio.Options{
		Transport:  transport,
		Secure:     server.Scheme == "https",
		Region:     cmp.Or(variables["AWS_DEFAULT_REGION"], variables["AWS_REGION"]),
		MaxRetries: 4,
	}
	if key := variables["AWS_ACCESS_KEY_ID"]; key != "" {
		options.Creds = credentials.NewStaticV4(key, variables["AWS_SECRET_ACCESS_KEY"], variables["AWS_SESSION_TOKEN"])
	} else {
		options.Creds = s3client.Credentials(server.Host, s3client.Region(options.Region, server.Host))
	}
	client, err := minio.NewCore(server.Host, options)
	if err != nil {
		return nil, err
	}
	options.MaxRetries = 1
	downloads, err := minio.NewCore(server.Host, options)
	if err != nil {
		return nil, err
	}
	name, prefix, _ := strings.Cut(strings.Trim(server.Path, "/"), "/")
	return bucket{*client, *downloads, name, path.Join(prefix, folderName, of)}, nil
}

func (b bucket) Put(ctx context.Context, name string, content []byte) error {
	// Object Lock needs the MD5, which makes a second checksum needless.
	options := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true, DisableMultipart: true}
	key, size := path.Join(b.prefix, name), int64(len(content))
	_, err := b.client.Client.PutObject(ctx, b.name, key, bytes.NewReader(content), size, options)
	return err
}

// downloadSilence is how long a download may receive nothing.
const downloadSilence = time.Minute

var errSilentDownload = fmt.Errorf("the bucket has sent nothing for %s", downloadSilence)

func (b bucket) Get(ctx context.Context, name string) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(downloadSilence, func() { cancel(errSilentDownload) })
	defer silence.Stop()
	body, info, _, err := b.downloads.GetObject(ctx, b.name, path.Join(b.prefix, name), minio.GetObjectOptions{})
	if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
		return nil, fmt.Errorf("%w: %s is missing", ErrDamaged, name)
	}
	if err != nil {
		return nil, err
	}
	defer body.Close()
	content := bytes.NewBuffer(make([]byte, 0, min(max(info.Size, 0), 2*maxPiece)+bytes.MinRead))
	heard := onWrite(func() { silence.Reset(downloadSilence) })
	_, err = content.ReadFrom(io.TeeReader(io.LimitReader(body, 2*maxPiece), heard))
	return content.Bytes(), err
}

// List continues from the last name with the first version of S3's listing, if the second cannot page.
func (b bucket) List(ctx context.Context, folder, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		options := minio.ListObjectsOptions{Prefix: path.Join(b.prefix, folder) + "/"}
		if after != "" {
			options.StartAfter = options.Prefix + after
		}
		for _, options.UseV1 = range []bool{false, true} {
			canPage := true
			for object := range b.client.ListObjectsIter(ctx, b.name, options) {
				if canPage = options.UseV1 || !showsBrokenPaging(object, options.StartAfter); !canPage {
					break
				}
				if !yield(path.Base(object.Key), object.Err) {
					return
				}
				options.StartAfter = max(options.StartAfter, object.Key)
			}
			if canPage {
				break
			}
		}
		if ctx.Err() != nil { // The library ends a cancelled listing as if it were complete.
			yield("", context.Cause(ctx))
		}
	}
}

// showsBrokenPaging reports whether a listing lacks its token, refuses it, or has begun again. A page has its folders
// after its files.
func showsBrokenPaging(object minio.ObjectInfo, last string) bool {
	if object.Err == nil {
		return object.Key <= last && !strings.HasSuffix(object.Key, "/")
	}
	code := minio.ToErrorResponse(object.Err).Code
	return code == minio.NotImplemented || code == minio.InvalidArgument
}

func (b bucket) Delete(ctx context.Context, names []string) error {
	objects := make(chan minio.ObjectInfo, len(names))
	for _, name := range names {
		objects <- minio.ObjectInfo{Key: path.Join(b.prefix, name)}
	}
	close(objects)
	var first error
	for failure := range b.client.RemoveObjects(ctx, b.name, objects, minio.RemoveObjectsOptions{}) {
		if first == nil {
			first = failure.Err
		}
	}
	return first
}
