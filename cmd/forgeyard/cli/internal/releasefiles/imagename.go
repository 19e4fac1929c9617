// This file finds the name and tag of a shipment's image, by which people recognize its version.

package releasefiles

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// imageName returns the name of the image that Gather has located, without a digest, or "" if it has none.
func (s *Shipment) imageName(from Sources, source string) string {
	name := cmp.Or(s.Pulled, source)
	switch {
	case from.Keep != nil:
		name = from.Keep.Release.ImageName
	case source != "" && from.From == "" && exists(source):
		name = savedName(source)
	}
	name, _, _ = strings.Cut(strings.TrimPrefix(name, "localhost/"), "@") // Podman adds that prefix to the images that it builds.
	if model.CheckImageName(name) != nil {
		return ""
	}
	return name
}

// savedName returns the name under which an image was saved to an OCI layout or an archive.
// It returns "" for a compressed archive, which would have to be read a second time.
func savedName(source string) string {
	if index, err := os.Open(filepath.Join(source, v1.ImageIndexFile)); err == nil {
		defer index.Close()
		return nameInManifest(v1.ImageIndexFile, index)
	}
	if info, err := os.Stat(source); err != nil || !info.Mode().IsRegular() { // A pipe cannot be read again.
		return ""
	}
	file, err := os.Open(source)
	if err != nil {
		return ""
	}
	defer file.Close()
	for archive := tar.NewReader(file); ; {
		header, err := archive.Next()
		if err != nil {
			return ""
		}
		if name := nameInManifest(path.Clean(header.Name), archive); name != "" {
			return name
		}
	}
}

// nameInManifest returns the image's name from Docker's manifest.json or from an OCI index, and "" for any other file.
func nameInManifest(file string, content io.Reader) string {
	var images []struct{ RepoTags []string }
	var index v1.Index
	switch text := json.NewDecoder(io.LimitReader(content, maxManifestSize)); {
	case file == "manifest.json" && text.Decode(&images) == nil && len(images) > 0:
		return cmp.Or(images[0].RepoTags...)
	case file == v1.ImageIndexFile && text.Decode(&index) == nil && len(index.Manifests) > 0:
		annotations := index.Manifests[0].Annotations
		return cmp.Or(annotations["io.containerd.image.name"], annotations[v1.AnnotationRefName])
	}
	return ""
}
