// This file classifies the errors of the S3 client. It includes the underlying cause in each error's
// message, because wrapped errors are not sent to API clients.

package artifact

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
	"github.com/forgeyard/forgeyard/roles/internal/s3client"
)

// explainS3 converts an error of the S3 client to one of the store's errors.
func explainS3(err error) error {
	var known *cluster.Error
	if err == nil || errors.As(err, &known) {
		return err
	}
	if answer := minio.ToErrorResponse(err); answer.StatusCode != 0 {
		return explainAnswer(answer).Because("the artifact store answered %s", s3client.Describe(answer))
	}
	if errors.Is(err, s3http.ErrNoDate) || errors.Is(err, s3http.ErrUnlisted) {
		return ErrRefused.Because("%v", err).Hinted("correct the proxy in front of the bucket, or use another bucket")
	}
	return explainConnection(err)
}

// explainAnswer returns the store's error and a hint for an error response from S3.
func explainAnswer(answer minio.ErrorResponse) *cluster.Error {
	if advice := s3client.RegionAdvice(answer); advice != "" {
		return ErrRefused.Hinted("%s, cas.url", advice)
	}
	switch answer.Code {
	case "AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "Unauthorized":
		return ErrRefused.Hinted("check the bucket's policy and the daemon's keys; forgeyard fleet apply installs those of files/daemon/environment")
	case "NoSuchBucket", "InvalidBucketName":
		return ErrRefused.Hinted("create the bucket, or correct its name in cas.url")
	case "AllAccessDisabled", "AccountProblem":
		return ErrRefused
	case "XMinioStorageFull", "QuotaExceeded":
		return ErrFull
	case "RequestTimeTooSkewed":
		return ErrUnavailable.Hinted("correct the clock of the daemon's machine")
	}
	if answer.StatusCode == http.StatusRequestEntityTooLarge {
		return ErrRefused.Hinted("a proxy in front of the bucket limits the size of requests; for nginx, set client_max_body_size 0")
	}
	return ErrUnavailable
}

// explainConnection describes a request that got no answer.
func explainConnection(err error) error {
	if request, ok := errors.AsType[*url.Error](err); ok {
		err = request.Err // Drop the URL from the error, because it is long and says nothing about the cause.
	}
	timeout, ok := errors.AsType[net.Error](err)
	switch advice := s3client.ConnectionAdvice(err); {
	case errors.Is(err, context.Canceled):
		return ErrUnavailable.Wrap(err, "")
	case advice != "":
		return ErrUnavailable.Because("%s: %v", ErrUnavailable.Message, err).Hinted("%s", advice)
	case ok && timeout.Timeout():
		return ErrUnavailable.Wrap(err, "the artifact store did not answer in time")
	}
	return ErrUnavailable.Because("%s: %v", ErrUnavailable.Message, err)
}

// explainContext returns ctx's error as an artifact store error. It is needed because the S3 client
// ends a cancelled listing without reporting an error.
func explainContext(ctx context.Context) error { return explainS3(ctx.Err()) }

func isNoKey(err error) bool { return err != nil && minio.ToErrorResponse(err).Code == minio.NoSuchKey }

func isThrottled(err error) bool {
	return minio.ToErrorResponse(err).StatusCode == http.StatusTooManyRequests
}

// lostToAnother reports whether a conditional put failed because another writer had created the object.
func lostToAnother(err error) bool {
	code := minio.ToErrorResponse(err).Code
	return code == "PreconditionFailed" || code == "ConditionalRequestConflict"
}
