// This file tests reading image archives in the Docker and OCI formats, including damaged ones.

package imagefile

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// archive builds an archive from pairs of name and content. A content that begins with -> is a link.
func archive(pairs ...string) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for i := 0; i < len(pairs); i += 2 {
		if to, link := strings.CutPrefix(pairs[i+1], "->"); link {
			_ = w.WriteHeader(&tar.Header{Name: pairs[i], Typeflag: tar.TypeSymlink, Linkname: to})
			continue
		}
		_ = w.WriteHeader(&tar.Header{Name: pairs[i], Size: int64(len(pairs[i+1]))})
		_, _ = io.WriteString(w, pairs[i+1])
	}
	_ = w.Close()
	return b.Bytes()
}

// expand calls Expand on an image archive, and returns the contents of the resulting files, keyed by name.
func expand(archive []byte) (map[string]string, error) {
	stored := map[[32]byte]string{}
	files, err := Expand(bytes.NewReader(archive), func(r io.Reader) (model.File, error) {
		text, err := io.ReadAll(io.LimitReader(r, 1<<20))
		stored[sha256.Sum256(text)] = string(text)
		return model.File{Digest: sha256.Sum256(text), Size: int64(len(text))}, err
	})
	layout := map[string]string{}
	for _, f := range files {
		layout[f.Name] = stored[f.Digest]
	}
	return layout, err
}

var docker = archive("a/layer.tar", "plain", "b/layer.tar", "->../a/layer.tar", "c.tar", "\x1f\x8bpacked", "c.json", "{}", "repositories", "{}",
	"manifest.json", `[{"Config":"c.json","Layers":["a/layer.tar","b/layer.tar","c.tar"]}]`)

func TestDockerAndOCIArchivesAreConvertedToAnOCILayout(t *testing.T) {
	layout, err := expand(docker)
	require.NoError(t, err)
	require.Len(t, layout, 6, "two layers, the configuration, the manifest, the index and the marker")
	_, digest, _ := strings.Cut(layout["index.json"], "sha256:")
	require.Regexp(t, `config.v1\+json.*layer.v1.tar".*layer.v1.tar".*layer.v1.tar\+gzip"`, layout["blobs/sha256/"+digest[:64]])

	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	_, _ = z.Write(archive("./oci-layout", "{}", "./index.json", "[]", "./blobs/sha256/1", "one", "README", "no part of it"))
	require.NoError(t, z.Close())
	layout, err = expand(packed.Bytes())
	require.NoError(t, err)
	require.Equal(t, map[string]string{"oci-layout": "{}", "index.json": "[]", "blobs/sha256/1": "one"}, layout)
}

func TestArchiveMayBeCompressedWithBzip2(t *testing.T) {
	packed, err := os.ReadFile("testdata/layout.tar.bz2")
	require.NoError(t, err)
	layout, err := expand(packed)
	require.NoError(t, err)
	require.Equal(t, map[string]string{"oci-layout": "{}", "index.json": "{}"}, layout)
}

func TestArchivesThatAreNotImagesAreRefused(t *testing.T) {
	for want, text := range map[string][]byte{
		"neither manifest.json": archive("bin/sh", "a file system, as podman export writes it"),
		"it contains 2 images":  archive("manifest.json", "[{},{}]"),
		`it lacks "gone.tar"`:   archive("c", "{}", "manifest.json", `[{"Config":"c","Layers":["gone.tar"]}]`),
		"compressed with xz":    []byte("\xfd7zXZ\x00\x00"),
		"compressed with zip":   []byte("PK\x03\x04"),
		"unexpected EOF":        docker[:514],
		"invalid tar header":    bytes.Repeat([]byte("text "), 200),
	} {
		_, err := expand(text)
		require.ErrorIs(t, err, ErrNoImage, want)
		require.ErrorContains(t, err, want)
	}
}

func FuzzArchives(f *testing.F) {
	for name, text := range map[string][]byte{
		"docker": docker, "cut": docker[:514], "nothing": {}, "layout": archive("oci-layout", "{}", "index.json", "{}"), "no image": archive("manifest.json", "[]"),
	} {
		corpus.Add(f, name, text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if layout, err := expand(text); err == nil {
			require.Contains(t, layout, "index.json")
		}
	})
}

func TestArchivesBeyondALimitAreRefusedWithItsName(t *testing.T) {
	var huge bytes.Buffer
	require.NoError(t, tar.NewWriter(&huge).WriteHeader(&tar.Header{Name: "layer.tar", Size: 65 << 30}))
	for want, text := range map[string][]byte{
		"more than 64 GiB":             huge.Bytes(),
		"name of more than 1024 bytes": archive(strings.Repeat("n", 2000), "a"),
		"more than 1 MiB":              archive("manifest.json", strings.Repeat(" ", 1<<20+1)),
		"window size exceeded":         []byte("\x28\xb5\x2f\xfd\x00\x90\x01\x00\x00"), // a frame of 256 MiB
	} {
		_, err := expand(text)
		require.ErrorIs(t, err, ErrNoImage)
		require.ErrorContains(t, err, want)
	}
}
