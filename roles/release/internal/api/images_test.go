// This file tests which of a new release's archive files are recognized and stored as container images.

package api

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestUploadedLayerIsVerifiedWithoutADownload(t *testing.T) {
	store, err := artifact.Open(t.Context(), "file://"+t.TempDir(), cluster.NewClusterID(), artifact.Options{})
	require.NoError(t, err)
	defer store.Close()
	a, plain := api{Config{Files: store, uploads: &recentUploads{}}}, bytes.Repeat([]byte("layer"), maxDocument)
	var packed bytes.Buffer
	z, err := gzip.NewWriterLevel(&packed, gzip.NoCompression)
	require.NoError(t, err)
	_, err = z.Write(plain)
	require.NoError(t, errors.Join(err, z.Close()))
	uploadAndDelete := func(content []byte) model.Layer {
		_, _, err := a.upload(nil, httptest.NewRequest(http.MethodPost, "/?layer=true", bytes.NewReader(content)))
		require.NoError(t, err)
		gone, err := store.Delete(t.Context(), artifactmodel.DigestOf(content), time.Now().Add(time.Hour))
		require.True(t, gone, err)
		return model.Layer{Digest: artifactmodel.DigestOf(content), DiffID: artifactmodel.DigestOf(plain), MediaType: v1.MediaTypeImageLayerGzip}
	}
	layer := uploadAndDelete(packed.Bytes())
	require.NoError(t, a.verifyLayer(t.Context(), layer))

	otherContent, otherType := layer, layer
	otherContent.DiffID, otherType.MediaType = artifactmodel.DigestOf(nil), v1.MediaTypeImageLayerZstd
	for name, doubtful := range map[string]model.Layer{
		"other content": otherContent, "another compression": otherType,
		"cut off": uploadAndDelete(packed.Bytes()[:packed.Len()-1]), "not compressed": uploadAndDelete(plain),
	} {
		require.ErrorIs(t, a.verifyLayer(t.Context(), doubtful), artifact.ErrMissing, "%s: the stored layer decides", name)
	}
}

func TestOnlyTheServiceImageIsUnpackedAsAnOCILayout(t *testing.T) {
	store, err := artifact.Open(t.Context(), "file://"+t.TempDir(), cluster.NewClusterID(), artifact.Options{})
	require.NoError(t, err)
	defer store.Close()
	put := func(name, text string) model.File {
		blob, err := store.Put(t.Context(), strings.NewReader(text), artifact.Want{Limit: model.MaxFileSize})
		require.NoError(t, err)
		return model.File{Name: name, Digest: blob.Digest, Size: blob.Size, Mode: model.Regular}
	}
	var archive strings.Builder
	w := tar.NewWriter(&archive)
	require.NoError(t, w.AddFS(fstest.MapFS{"index.json": {Data: []byte("{}")}, "oci-layout": {Data: []byte("{}")}}))
	require.NoError(t, w.Close())
	a, image, logo := api{Config{Files: store}}, put("app.tar", archive.String()), put("logo.png", "a picture")

	const layout, unchanged = "app.tar/index.json", "app.tar"
	for _, c := range []struct{ name, text, want string }{
		{"service.yaml", "image: app.tar", layout},
		{"service.yaml", "image: app.tar\nfield_of_a_newer_release: 1", layout},
		{"deploy/worker-service.yml", "image: ./app.tar\nargs: work", layout},
		{"web.yaml", "image: app.tar\nport: 80", layout},
		{"web.json", `{"image": "app.tar", "health": "/up"}`, layout},
		{"service-catalog.yaml", "image: app.tar\nowner: shop", unchanged},
		{"values.yaml", "image: app.tar\nreplicas: 2", unchanged},
		{"services.json", `{"image": "logo.png"}`, unchanged},
		{"list.json", `["image"]`, unchanged},
		{"empty.yaml", "", unchanged},
	} {
		files, err := a.expandImages(t.Context(), []model.File{image, logo, put(c.name, c.text)})
		require.NoError(t, err, c.name)
		require.Equal(t, c.want, files[0].Name, c.name)
		require.Contains(t, files, logo, c.name)
	}
	_, err = a.expandImages(t.Context(), []model.File{logo, put("service.yaml", "image: logo.png")})
	require.ErrorContains(t, err, "service.yaml names logo.png as its image")
}

func TestImageIsFoundInAnyValidServiceFile(t *testing.T) {
	var keys strings.Builder
	for i := range 45_000 {
		fmt.Fprintf(&keys, "x-%d: 1\n", i)
	}
	for _, text := range []string{
		"image: ./shop.tar", "x-a: &a shop.tar\nimage: *a", "x-a: &a {image: shop.tar}\n<<: [*a]",
		"%YAML 1.2\n---\nimage: shop.tar", keys.String() + "image: shop.tar",
	} {
		require.Equal(t, "shop.tar", imageOf("service.yaml", []byte(text)))
	}
	// The library's decoder would list each pair of equal keys, which takes gigabytes.
	require.Empty(t, imageOf("service.yaml", []byte(strings.Repeat("a: 1\n", 45_000))))
	require.Empty(t, imageOf("service.yaml", []byte("run: &a [*a]\nimage: shop.tar")))
}
