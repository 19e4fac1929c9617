// This file tests forgeyard ship with one image in many formats, with damaged images, and with old layers in the store.

package services

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

// savedImage describes an image archive in the format that Docker writes when it uses the containerd image
// store. The archive has an index of all platforms, and a manifest.json that refers to the first platform.
type savedImage struct {
	architectures []string
	layers        []string
	encode        func(layer string) string // nil stores the layers as they are
}

func gzipped(text string) string {
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	_, _ = z.Write([]byte(text))
	_ = z.Close()
	return out.String()
}

func (s savedImage) files() fs.FS {
	files := fstest.MapFS{"oci-layout": {Data: []byte(`{"imageLayoutVersion":"1.0.0"}`)}}
	path := func(text string) string { return "blobs/sha256/" + artifact.DigestOf([]byte(text)).Hex() }
	blob := func(text, more string) string {
		files[path(text)] = &fstest.MapFile{Data: []byte(text)}
		return fmt.Sprintf(`{"digest": %q, "size": %d%s}`, artifact.DigestOf([]byte(text)), len(text), more)
	}
	list := func(items []string) string { return "[" + strings.Join(items, ",") + "]" }
	platform := func(name string) string { return `, "platform": {"os": "linux", "architecture": "` + name + `"}` }
	var diffIDs, layers, paths []string
	for _, layer := range s.layers {
		diffIDs = append(diffIDs, fmt.Sprintf("%q", artifact.DigestOf([]byte(layer))))
		mediaType := ""
		if s.encode != nil {
			layer, mediaType = s.encode(layer), `, "mediaType": "application/vnd.oci.image.layer.v1.tar+gzip"`
		}
		layers, paths = append(layers, blob(layer, mediaType)), append(paths, `"`+path(layer)+`"`)
	}
	manifests := []string{blob(`{"config": `+blob("{}", "")+`}`, platform("unknown")), blob("not pulled", platform("s390x"))}
	delete(files, path("not pulled"))
	for i, name := range s.architectures {
		settings := fmt.Sprintf(`{"os": "linux", "architecture": %q, "rootfs": {"diff_ids": %s}}`, name, list(diffIDs))
		manifests = append(manifests, blob(fmt.Sprintf(`{"config": %s, "layers": %s}`, blob(settings, ""), list(layers)), platform(name)))
		if i == 0 {
			files["manifest.json"] = &fstest.MapFile{Data: fmt.Appendf(nil, `[{"Config": %q, "Layers": %s}]`, path(settings), list(paths))}
		}
	}
	files["index.json"] = &fstest.MapFile{Data: []byte(`{"manifests": [` + blob(`{"manifests": `+list(manifests)+`}`, "") + `]}`)}
	return files
}

func (s savedImage) layout(t *testing.T) string {
	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, s.files()))
	return dir
}

func (s savedImage) archive(t *testing.T) string {
	var out bytes.Buffer
	w, file := tar.NewWriter(&out), filepath.Join(t.TempDir(), "image.tar")
	require.NoError(t, w.AddFS(s.files()))
	require.NoError(t, w.Close())
	require.NoError(t, os.WriteFile(file, out.Bytes(), 0o600))
	return file
}

func (w *world) shippedImage(version string) release.Image {
	var r release.Release
	w.via.Call(http.MethodGet, "/v1/releases/shop/"+version, nil, &r)
	require.NotNil(w.t, r.Image)
	return *r.Image
}

func TestShipDerivesTheSameVersionFromEveryImageFormat(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		ci, job := &pipeline{w: w}, w.shipping(good, "--no-deploy", "-o", "name", "--image")
		image := savedImage{architectures: []string{"arm64", "amd64"}, layers: []string{"base", "top", "base"}}
		name := ci.exits(0, "release/shop/", append(job, image.archive(t))...)
		ci.exits(0, name, append(job, image.layout(t))...)
		image.architectures, image.encode = []string{"amd64", "arm64"}, gzipped
		ci.exits(0, name, append(job, image.archive(t))...)
		ci.exits(0, name, append(job, image.layout(t))...)

		image.architectures = []string{"arm64"}
		require.NotEqual(t, name, ci.exits(0, "release/shop/", append(job, image.archive(t))...))
		ci.exits(1, "exists with other files", append(job, image.archive(t), "--version", filepath.Base(strings.TrimSpace(name)))...)

		t.Log("a layer with other content than its configuration names is not recorded for later releases")
		image.layers, image.encode = []string{"new"}, func(string) string { return gzipped("other") }
		ci.exits(1, "the layer's content does not match its digest in the image's configuration", append(job, image.layout(t))...)
		image.encode = strings.ToUpper
		ci.exits(cli.ExitUsage, "the image is damaged", append(job, image.archive(t))...)
		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.releases`))
	})
}

func TestShipDoesNotRewriteImageLayersThatAreAlreadyStored(t *testing.T) {
	store := t.TempDir()
	inWorldWith(t, 1, func(c *config.Config) { c.CAS.URL = "file://" + store }, func(t *testing.T, w *world) {
		ci := &pipeline{w: w}
		ship := func(version string) {
			image := savedImage{architectures: []string{"amd64"}, layers: []string{strings.Repeat("base", 1<<18), version}}
			ci.exits(0, "is ready", w.shipping(good, "--no-deploy", "--version", version, "--image", image.archive(t))...)
		}
		ship("1")
		base := w.shippedImage("1").Layers[0]
		require.Less(t, base.Size, int64(10_000), "it is compressed")
		var file string
		require.NoError(t, filepath.WalkDir(store, func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, base.Digest.Hex()[8:]) {
				file = path
			}
			return err
		}))
		old := time.Now().Add(-2 * time.Hour).Truncate(time.Second)
		require.NoError(t, os.Chtimes(file, old, old))
		rewritten := func() bool {
			info, err := os.Stat(file)
			require.NoError(t, err)
			return !info.ModTime().Equal(old)
		}
		ship("2")
		require.Equal(t, base, w.shippedImage("2").Layers[0])
		require.False(t, rewritten())

		t.Log("releases that are being deleted do not protect the layer from garbage collection")
		w.exec(`BEGIN; SELECT FROM forge.releases FOR UPDATE`)
		ship("3")
		w.exec(`ROLLBACK`)
		require.True(t, rewritten())
	})
}
