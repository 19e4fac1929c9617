// Which archives a new release stores as images.

package api

import (
	"archive/tar"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

func TestOnlyTheImageOfAServiceBecomesALayout(t *testing.T) {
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
