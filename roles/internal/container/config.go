// This file reads the configuration of an image without loading the image.

package container

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
)

// FileReader returns a file of an OCI layout.
type FileReader func(name string) ([]byte, error)

// ReadFile implements fs.ReadFileFS.
func (read FileReader) ReadFile(name string) ([]byte, error) { return read(name) }

// Open implements fs.FS. Only whole files can be read.
func (FileReader) Open(string) (fs.File, error) { return nil, errors.ErrUnsupported }

// ReadConfig returns the configuration of a layout's image for this machine's architecture.
func ReadConfig(layout FileReader) (v1.ImageConfig, error) {
	image, err := describeLayout(layout)
	return image.Config, err
}

// describeLayout returns the same information as Inspect for an image in an OCI layout, except for its names, digests and size.
func describeLayout(layout fs.FS) (Image, error) {
	manifest, err := findManifest(layout)
	if err != nil {
		return Image{}, err
	}
	var config v1.Image
	text, err := fs.ReadFile(layout, BlobPath(manifest.Config.Digest))
	if err == nil {
		err = json.Unmarshal(text, &config)
	}
	image := Image{ID: fmt.Sprintf("sha256:%x", sha256.Sum256(text)), Architecture: config.Architecture, Config: config.Config}
	image.RootFS.Layers = config.RootFS.DiffIDs
	return image, err
}
