//go:build e2e

// This file runs the conformance tests for release publishers against MinIO, a real S3 server.

package publish

import (
	"testing"

	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

func TestS3PublisherPassesTheContractTestsOnMinIO(t *testing.T) {
	t.Cleanup(miniotest.Stop)
	keepsTheContract(t, map[string]func(*testing.T) model.Publisher{
		"MinIO with Object Lock": func(t *testing.T) model.Publisher { return newBucket(t, miniotest.New(t, nil).URL) },
		"MinIO without quotes": func(t *testing.T) model.Publisher { // A real server must accept the If-Match header although it is not signed.
			s := newBucket(t, miniotest.New(t, nil).URL)
			s.unquoted.Store(true)
			s.probed.Store(true)
			return s
		},
	})
}
