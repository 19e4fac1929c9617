// This file measures how long it takes to unpack and sync a release with many files.

package staging

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
)

// manyFiles writes an archive of files of 2 KiB, 20 to a folder, that only their owner may read.
func manyFiles(t testing.TB, count int) string {
	var stored bytes.Buffer
	z := gzip.NewWriter(&stored)
	w := tar.NewWriter(z)
	for i := range count {
		content := bytes.Repeat(fmt.Appendf(nil, "%7d\n", i), 256)
		require.NoError(t, w.WriteHeader(&tar.Header{Name: fmt.Sprintf("modules/%d/lib/%d.js", i/20, i), Mode: 0o600, Size: int64(len(content)), ModTime: time.Unix(1e9, 0)}))
		_, err := w.Write(content)
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	require.NoError(t, z.Close())
	file := filepath.Join(t.TempDir(), "app.tar.gz")
	require.NoError(t, os.WriteFile(file, stored.Bytes(), 0o600))
	return file
}

func TestUnpackingALargeReleaseMakesItsFilesWorldReadable(t *testing.T) {
	tree := filepath.Join(t.TempDir(), "tree")
	require.NoError(t, unpackFile(t.Context(), manyFiles(t, fewFiles+1), tree, artifact.Limits{}))
	require.NoError(t, publish(t.Context(), tree))
	info, err := os.Stat(filepath.Join(tree, "modules/5/lib/100.js"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o644), info.Mode())
}

// BenchmarkUnpack compares unpacking with tar -x and sync on 50,000 files. It has one round, since removing the trees
// can take a minute.
func BenchmarkUnpack(b *testing.B) {
	file, tree := manyFiles(b, 50_000), filepath.Join(b.TempDir(), "tree")
	require.NoError(b, exec.Command("sync", "-f", file).Run()) // sync first, so that neither measurement pays for earlier writes
	begun := time.Now()
	require.NoError(b, unpackFile(b.Context(), file, tree, artifact.Limits{}))
	require.NoError(b, publish(b.Context(), tree))
	own, begun := time.Since(begun), time.Now()
	require.NoError(b, exec.Command("sh", "-ec", `tar -xf "$0" -C "$1"; sync -f "$1"`, file, b.TempDir()).Run())
	byHand := time.Since(begun)
	b.ReportMetric(own.Seconds()*1000, "unpack-ms")
	b.ReportMetric(byHand.Seconds()*1000, "tar-ms")
	b.ReportMetric(own.Seconds()/byHand.Seconds(), "x-tar")
	b.ReportMetric(0, "ns/op")
}
