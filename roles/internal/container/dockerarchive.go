// This file converts an OCI layout to an archive that every version of `docker load` reads.

package container

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// BlobPath returns where an OCI layout has a blob.
func BlobPath[D ~string](digest D) string {
	return v1.ImageBlobsDir + "/" + strings.Replace(string(digest), ":", "/", 1)
}

// LayoutMarker is the content of a layout's file oci-layout.
const LayoutMarker = `{"imageLayoutVersion":"1.0.0"}`

// findManifest follows the indexes to the image for this machine's architecture.
func findManifest(layout fs.FS) (v1.Manifest, error) {
	const maxDepth = 4
	name := v1.ImageIndexFile
	for range maxDepth {
		var image v1.Manifest
		var index v1.Index
		text, err := fs.ReadFile(layout, name)
		if err == nil {
			err = errors.Join(json.Unmarshal(text, &image), json.Unmarshal(text, &index))
		}
		if err != nil || image.Config.Digest != "" {
			return image, err
		}
		i := slices.IndexFunc(index.Manifests, func(d v1.Descriptor) bool { return d.Platform == nil || d.Platform.Architecture == runtime.GOARCH })
		if i < 0 {
			break
		}
		name = BlobPath(index.Manifests[i].Digest)
	}
	return v1.Manifest{}, fmt.Errorf("the OCI image layout has no image for %s", runtime.GOARCH)
}

// sharedLayers returns the largest number of base layers that the image m shares with any one of the given images.
func sharedLayers(layout fs.FS, m v1.Manifest, earlier []Image) (most int) {
	var config v1.Image
	if text, err := fs.ReadFile(layout, BlobPath(m.Config.Digest)); err != nil || json.Unmarshal(text, &config) != nil {
		return 0 // The error is ignored here, because Docker will report the problem.
	}
	for _, image := range earlier {
		n, own, other := 0, config.RootFS.DiffIDs, image.RootFS.Layers
		for n < min(len(own), len(other), len(m.Layers)) && own[n] == other[n] {
			n++
		}
		most = max(most, n)
	}
	return most
}

// writeDockerArchive writes the image in dir as an archive for `docker load`. The argument `earlier` lists images
// that Docker already has. Base layers shared with them are omitted, because Docker would not read those layers.
func writeDockerArchive(out io.Writer, dir, tag string, earlier []Image) error {
	layout := os.DirFS(dir)
	m, err := findManifest(layout)
	if err != nil {
		return err
	}
	entry := struct {
		Config           string
		RepoTags, Layers []string
	}{Config: BlobPath(m.Config.Digest), RepoTags: []string{tag}}
	for _, layer := range m.Layers {
		entry.Layers = append(entry.Layers, BlobPath(layer.Digest))
	}
	text, _ := json.Marshal(entry) // Encoding strings cannot fail.
	w := tar.NewWriter(out)
	err = w.WriteHeader(&tar.Header{Name: "manifest.json", Mode: 0o644, Size: int64(len(text) + 2)})
	if err == nil {
		_, err = fmt.Fprintf(w, "[%s]", text)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(append(entry.Layers[sharedLayers(layout, m, earlier):], entry.Config)))) {
		if err == nil {
			err = addFile(w, layout, name)
		}
	}
	if err != nil {
		return err
	}
	return w.Close()
}

func addFile(w *tar.Writer, layout fs.FS, name string) error {
	f, err := layout.Open(name)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: info.Size()})
	}
	if err == nil {
		_, err = io.Copy(w, f)
	}
	return errors.Join(err, f.Close())
}
