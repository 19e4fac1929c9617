// The configuration of an image that is not loaded.

package container

import (
	"encoding/json"
	"errors"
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
	var image v1.Image
	manifest, err := findManifest(layout)
	if err != nil {
		return image.Config, err
	}
	text, err := layout(BlobPath(manifest.Config.Digest))
	if err == nil {
		err = json.Unmarshal(text, &image)
	}
	return image.Config, err
}
