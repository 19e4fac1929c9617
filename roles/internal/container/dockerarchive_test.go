// This file tests the conversion of an OCI image layout to an archive that Docker can load.

package container

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	goruntime "runtime"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
)

func TestDockerArchiveContainsOnlyTheImageForTheLocalArchitecture(t *testing.T) {
	dir, layout := t.TempDir(), fstest.MapFS{}
	for name, text := range map[string]string{
		"index.json":     `{"manifests":[{"digest":"sha256:i"}]}`,
		"blobs/sha256/i": `{"manifests":[{"digest":"sha256:x","platform":{"architecture":"other"}},{"digest":"sha256:m","platform":{"architecture":"` + goruntime.GOARCH + `"}}]}`,
		"blobs/sha256/m": `{"config":{"digest":"sha256:c"},"layers":[{"digest":"sha256:l"},{"digest":"sha256:l"}]}`,
		"blobs/sha256/c": "config", "blobs/sha256/l": "layer",
	} {
		layout[name] = &fstest.MapFile{Data: []byte(text)}
	}
	require.NoError(t, os.CopyFS(dir, layout))
	var archive bytes.Buffer
	require.NoError(t, writeDockerArchive(&archive, dir, "localhost/shop:latest", nil))
	found, r := map[string]string{}, tar.NewReader(&archive)
	for h, err := r.Next(); err == nil; h, err = r.Next() {
		text, _ := io.ReadAll(r)
		found[h.Name] += string(text)
	}
	require.Equal(t, map[string]string{
		"manifest.json":  `[{"Config":"blobs/sha256/c","RepoTags":["localhost/shop:latest"],"Layers":["blobs/sha256/l","blobs/sha256/l"]}]`,
		"blobs/sha256/c": "config", "blobs/sha256/l": "layer",
	}, found)
}
