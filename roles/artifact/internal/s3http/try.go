// This file checks whether a bucket is usable, by trying each kind of S3 request that the artifact store needs.

package s3http

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/roles/internal/s3client"
)

// ErrUnlisted means that a listing lacks an object that exists.
var ErrUnlisted = errors.New("the bucket does not list an object that was just written")

// Try checks that the bucket works. It creates o, makes each kind of S3 request on it, and removes it.
func (o Object) Try(ctx context.Context) error {
	create := func(opts minio.PutObjectOptions) error {
		_, err := o.Client.Client.PutObject(ctx, o.Bucket, o.Key, strings.NewReader(o.Key), int64(len(o.Key)), opts)
		return err
	}
	conditional := PutOptions()
	conditional.SetMatchETagExcept("*")
	err := create(conditional)
	if s3client.Unimplemented(err) {
		err = create(PutOptions())
	}
	if err != nil {
		return err
	}
	if err = o.tryReading(ctx); err == nil {
		err = o.tryPart(ctx)
	}
	if removal := o.Client.RemoveObject(context.WithoutCancel(ctx), o.Bucket, o.Key, minio.RemoveObjectOptions{}); err == nil {
		return removal
	}
	return err
}

func (o Object) tryReading(ctx context.Context) error {
	listed := false
	for found := range o.Client.ListObjectsIter(ctx, o.Bucket, minio.ListObjectsOptions{Prefix: o.Key, Recursive: true}) {
		if found.Err != nil {
			return found.Err
		}
		listed = true
	}
	if !listed && ctx.Err() == nil {
		return ErrUnlisted
	}
	body, _, _, err := o.Client.GetObject(ctx, o.Bucket, o.Key, minio.GetObjectOptions{})
	if err != nil {
		return err
	}
	defer body.Close()
	_, err = io.Copy(io.Discard, body)
	return err
}

// tryPart uploads one full-sized part of a multipart upload, which is the largest request that the
// artifact store sends. This detects a proxy that limits the size of requests.
func (o Object) tryPart(ctx context.Context) error {
	part := make([]byte, PartSize)
	md5, _ := s3client.ContentMD5(bytes.NewReader(part)) // Reading from memory cannot fail.
	id, err := o.Client.NewMultipartUpload(ctx, o.Bucket, o.Key, PutOptions())
	if err != nil {
		return err
	}
	_, err = o.Client.PutObjectPart(ctx, o.Bucket, o.Key, id, 1, bytes.NewReader(part), PartSize,
		minio.PutObjectPartOptions{Md5Base64: md5, DisableContentSha256: true})
	if aborted := o.Client.AbortMultipartUpload(context.WithoutCancel(ctx), o.Bucket, o.Key, id); err == nil {
		return aborted
	}
	return err
}
