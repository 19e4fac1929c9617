// This file tests which name a shipment records for its image.

package releasefiles

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

const savedIndex = `{"manifests": [{"annotations": {"org.opencontainers.image.ref.name": "1.4", "io.containerd.image.name": "acme/shop:1.4"}}]}`

func TestImageNameComesFromTheFlagOrTheSavedImage(t *testing.T) {
	archive := func(name, text string) string {
		var packed bytes.Buffer
		w, file := tar.NewWriter(&packed), filepath.Join(t.TempDir(), "image.tar")
		require.NoError(t, w.AddFS(fstest.MapFS{"blobs/layer": {Data: []byte("layer")}, name: {Data: []byte(text)}}))
		require.NoError(t, w.Close())
		require.NoError(t, os.WriteFile(file, packed.Bytes(), 0o600))
		return file
	}
	layout := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(layout, "index.json"), []byte(savedIndex), 0o600))
	for source, want := range map[string]string{
		"shop:1.4": "shop:1.4", layout: "acme/shop:1.4", archive("index.json", savedIndex): "acme/shop:1.4", os.DevNull: "", "": "",
		archive("manifest.json", `[{"RepoTags": ["localhost/shop:2"]}]`): "shop:2",
		archive("manifest.json", `[{"RepoTags": null}]`):                 "",
		archive("manifest.json", `[{"RepoTags": ["a\nb"]}]`):             "",
	} {
		require.Equal(t, want, new(Shipment).imageName(Sources{}, source), source)
	}
	require.Equal(t, "registry.test/shop:1", (&Shipment{Pulled: "registry.test/shop:1@sha256:00"}).imageName(Sources{}, ""))
	require.Equal(t, "shop:1", new(Shipment).imageName(Sources{Keep: &KeptImage{Release: model.Release{ImageName: "shop:1"}}}, ""))
}
