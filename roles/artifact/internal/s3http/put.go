// This file writes an object: in one request, or in parts that are sent concurrently.

package s3http

import (
	"context"
	"io"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/forgeyard/forgeyard/roles/internal/parallel"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
)

const (
	// PartSize is the largest body of a request, in bytes. A larger object is sent in parts.
	PartSize    = 8 << 20
	maxParts    = 10_000
	partsAtOnce = 16
)

// Object names one key of a bucket. Its methods return the errors of the client library.
type Object struct {
	Client      *minio.Core
	Bucket, Key string
}

// PutOptions returns options that verify each request by a hash of its whole body. Every server supports that, whereas
// some do not support chunked signatures.
func PutOptions() minio.PutObjectOptions {
	return minio.PutObjectOptions{ContentType: "application/octet-stream", DisableContentSha256: true, SendContentMd5: true}
}

// Put writes size bytes whose SHA-256 is given in hexadecimal.
func (o Object) Put(ctx context.Context, body io.ReaderAt, size int64, sha256 string) error {
	// Never use a multipart upload with Google Cloud Storage; the client library does not either.
	if size > PartSize && !s3utils.IsGoogleEndpoint(*o.Client.EndpointURL()) {
		return o.putParts(ctx, body, size)
	}
	md5, err := s3client.ContentMD5(io.NewSectionReader(body, 0, size))
	if err == nil {
		_, err = o.Client.PutObject(ctx, o.Bucket, o.Key, io.NewSectionReader(body, 0, size), size, md5, sha256, PutOptions())
	}
	return err
}

// putParts makes a multipart upload with concurrent parts. It does not leave that to the MinIO client,
// which would buffer the parts in memory to send them concurrently with Content-MD5.
func (o Object) putParts(ctx context.Context, body io.ReaderAt, size int64) error {
	id, err := o.Client.NewMultipartUpload(ctx, o.Bucket, o.Key, PutOptions())
	if err != nil {
		return err
	}
	each := max(PartSize, size/maxParts+1)
	parts := make([]minio.CompletePart, (size+each-1)/each)
	err = parallel.Each(ctx, partsAtOnce, len(parts), func(ctx context.Context, i int) error {
		start := int64(i) * each
		length := min(each, size-start)
		md5, err := s3client.ContentMD5(io.NewSectionReader(body, start, length))
		if err != nil {
			return err
		}
		part, err := o.Client.PutObjectPart(ctx, o.Bucket, o.Key, id, i+1, io.NewSectionReader(body, start, length), length,
			minio.PutObjectPartOptions{Md5Base64: md5, DisableContentSha256: true})
		parts[i] = minio.CompletePart{PartNumber: i + 1, ETag: part.ETag}
		return err
	})
	if err == nil {
		_, err = o.Client.CompleteMultipartUpload(ctx, o.Bucket, o.Key, id, parts, PutOptions())
	}
	if err != nil {
		aborting, cancel := context.WithTimeout(context.WithoutCancel(ctx), dialTimeout)
		defer cancel()
		_ = o.Client.AbortMultipartUpload(aborting, o.Bucket, o.Key, id) // The error is ignored, because garbage collection aborts the upload later.
	}
	return err
}
