// An OCI layout as the archive that every version of `docker load` reads.

package machine

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	goruntime "runtime"
	"slices"
	"strings"
)

type descriptor struct {
	Digest   string
	Platform *struct{ Architecture string }
}

func (d descriptor) path() string { return "blobs/" + strings.Replace(d.Digest, ":", "/", 1) }

// manifest is an index, or the manifest of one image.
type manifest struct {
	Manifests []descriptor
	Config    descriptor
	Layers    []descriptor
}

// findManifest follows the indexes to the image for this machine's architecture.
func findManifest(layout fs.FS) (manifest, error) {
	const maxDepth = 4
	name := "index.json"
	for range maxDepth {
		var m manifest
		text, err := fs.ReadFile(layout, name)
		if err == nil {
			err = json.Unmarshal(text, &m)
		}
		if err != nil || m.Config.Digest != "" {
			return m, err
		}
		i := slices.IndexFunc(m.Manifests, func(d descriptor) bool { return d.Platform == nil || d.Platform.Architecture == goruntime.GOARCH })
		if i < 0 {
			break
		}
		name = m.Manifests[i].path()
	}
	return manifest{}, fmt.Errorf("the layout has no image for %s", goruntime.GOARCH)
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
	}{Config: m.Config.path(), RepoTags: []string{tag}}
	for _, layer := range m.Layers {
		entry.Layers = append(entry.Layers, layer.path())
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
