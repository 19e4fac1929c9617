// This file starts an S3 server that has the latency of a cloud bucket in the same region.

package neighbours

import (
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/farbucket"
	"github.com/forgeyard/forgeyard/testkit/programs"
)

const (
	// BucketDelay is added to every request to the bucket.
	BucketDelay = 25 * time.Millisecond
	// BucketKeyID and BucketSecret are the credentials of the S3 server.
	BucketKeyID, BucketSecret = "key-of-the-lab", "only-for-the-bucket"
)

// StartBucket starts an empty MinIO behind a proxy that accepts connections from listener and adds BucketDelay. The listener
// may belong to another network namespace. Both stop with the test.
func StartBucket(t testing.TB, listener net.Listener) *farbucket.Proxy {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	address, dir := free.Addr().String(), t.TempDir()
	require.NoError(t, free.Close())
	log, err := os.Create(filepath.Join(dir, "log"))
	require.NoError(t, err)
	defer log.Close()

	// The shell kills MinIO when its input closes, which also happens if the test binary is killed.
	minio := exec.Command("/bin/sh", "-c", `"$@" & read -r _; kill -9 $!; wait`, "sh",
		programs.Find(t, "minio"), "server", "--address", address, filepath.Join(dir, "data"))
	minio.Env = []string{
		"HOME=" + dir, "MINIO_ROOT_USER=" + BucketKeyID, "MINIO_ROOT_PASSWORD=" + BucketSecret, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CI_CD=on",
	}
	minio.Stdout, minio.Stderr = log, log
	input, err := minio.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, minio.Start())
	t.Cleanup(func() {
		assert.NoError(t, input.Close())
		assert.NoError(t, minio.Wait())
	})

	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 5 * time.Second}
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		output, _ := os.ReadFile(log.Name()) // The error is ignored, because the log is read only to explain a failure.
		response, err := client.Get("http://" + address + "/minio/health/cluster")
		require.NoError(c, err, "%s", output)
		defer response.Body.Close()
		require.Equal(c, http.StatusOK, response.StatusCode, "%s", output)
	}, 2*time.Minute, 200*time.Millisecond)
	return farbucket.Serve(t, listener, address, farbucket.Behavior{Delay: BucketDelay})
}
