//go:build e2e

// This file follows the advice about a bucket's versioning with MinIO.

package pglog

import (
	"encoding/json"
	"testing"

	"github.com/minio/minio-go/v7/pkg/lifecycle"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/testkit/miniotest"
)

func TestAdvisedRuleExpiresOldVersions(t *testing.T) {
	b := miniotest.New(t, nil)
	keys := map[string]string{"AWS_ACCESS_KEY_ID": miniotest.AccessKey, "AWS_SECRET_ACCESS_KEY": miniotest.SecretKey}
	store, err := OpenBucket("s3:"+b.Client.EndpointURL().String()+"/"+b.Name+"/db", keys, "db/production")
	require.NoError(t, err)
	require.Equal(t, restic.VersionsStay, ReadVersioning(t.Context(), store))
	var rule lifecycle.Configuration
	require.NoError(t, json.Unmarshal([]byte(restic.ExpiryRule), &rule))
	require.NoError(t, b.Client.SetBucketLifecycle(t.Context(), b.Name, &rule))
	require.Equal(t, restic.VersionsExpire, ReadVersioning(t.Context(), store))
}
