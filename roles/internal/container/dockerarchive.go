// An OCI layout as the archive that every version of `docker load` reads.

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
func BlobPath(d v1.Descriptor) string {
	return v1.ImageBlobsDir + "/" + strings.Replace(d.Digest.String(), ":", "/", 1)
}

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
		name = BlobPath(index.Manifests[i])
	}
	return v1.Manifest{}, fmt.Errorf("the layout has no image for %s", runtime.GOARCH)
}

func writeDockerArchive(out io.Writer, dir, tag string) error {
	layout := os.DirFS(dir)
	m, err := findManifest(layout)
	if err != nil {
		return err
	}
	entry := struct {
		Config           string
		RepoTags, Layers []string
	}{Config: BlobPath(m.Config), RepoTags: []string{tag}}
	for _, layer := range m.Layers {
		entry.Layers = append(entry.Layers, BlobPath(layer))
	}
	text, _ := json.Marshal(entry) // only strings
	w := tar.NewWriter(out)
	err = w.WriteHeader(&tar.Header{Name: "manifest.json", Mode: 0o644, Size: int64(len(text) + 2)})
	if err == nil {
		_, err = fmt.Fprintf(w, "[%s]", text)
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(append(entry.Layers, entry.Config)))) {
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
