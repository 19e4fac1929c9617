//go:build e2e

// This file tests drills and restores of a fleet whose artifact store is, or becomes, a bucket.

package install

import (
	"net/url"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/postgres"
)

func TestArtifactStoreCanMoveToABucketThatLacksConditionalWrites(t *testing.T) {
	t.Parallel()
	s := newBackupSite(t, debianRestic(t))
	address, err := url.Parse(s.bucket.URL)
	require.NoError(t, err)
	proxy := farbucket.New(t, address.Query().Get("endpoint"), farbucket.Behavior{NoConditions: true, WriteInterval: time.Second})
	storeIn := func(bucket string) string {
		return " --cas 's3://" + bucket + "/store?insecure=true&endpoint=" + proxy.Addr + "'"
	}
	// Write the S3 keys to .aws/credentials in the systemd units' home directory, because the fake systemctl does not load environment files.
	s.run("mkdir .aws; (echo [default]; grep ^AWS backup.env | sed 's/^[A-Z_]*/\\L&/') >.aws/credentials")

	t.Log("init tries a bucket for which it has keys")
	require.Contains(t, s.run("set -a; . ./backup.env; forgeyard init --out typo --database typo --daemon 10.0.0.12"+storeIn("typo")+adminURL), "create the bucket")
	s.sql(postgres.Superuser, "DROP DATABASE typo WITH (FORCE)")
	s.sql(postgres.Superuser, "DROP ROLE forgeyard_owner, forgeyard_app")

	s.init("--daemon 10.0.0.11")
	s.run("forgeyard fleet apply")
	s.run(asAdmin + `seq 1000 >file; forgeyard release create shop 1 --file file
		forgeyard release channel set shop/stable; forgeyard release promote shop 1 --to stable --wait`)
	s.setUpBackup()
	move := restore + " --database moved" + storeIn(s.bucket.Name)
	s.run(move + " --dry-run")
	require.Positive(t, proxy.Counts().Refused, "the dry run makes the writes of the move")
	s.kill(11)
	require.NotContains(t, s.run(move), "have gone")
	s.backUp("")

	t.Log("the drill warns of the takeover, and looks for the live release's files")
	report := s.run(drill)
	require.Contains(t, report, "takes over the bucket")
	require.Contains(t, report, "all files of the live releases (1)")
	for o := range s.bucket.Client.ListObjects(t.Context(), s.bucket.Name, minio.ListObjectsOptions{Prefix: "store/kept/", Recursive: true}) {
		require.NoError(t, s.bucket.Client.RemoveObject(t.Context(), s.bucket.Name, o.Key, minio.RemoveObjectOptions{}))
	}
	s.refuses(drill, "lacks files of these live releases: shop/1")
}
