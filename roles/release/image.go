// This file reads the archive or the layout of an image, for a client that uploads it layer by layer.

package release

import (
	"io"

	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// ExpandImage reads what podman save or docker save writes, and returns the files of the OCI layout that a daemon would make of it. The callback "put"
// stores the bytes of one file, and returns their digest and size. If those bytes can be read again from the archive, the reader that it receives has the
// method ArchiveOffset() int64.
func ExpandImage(archive io.Reader, put func(io.Reader) (model.File, error)) ([]model.File, error) {
	return imagefile.Expand(archive, put)
}

// ImagePlatforms is an image for one or more architectures.
type ImagePlatforms = imagefile.Platforms

// ReadImage returns the image of an OCI layout. It calls the callback "read" for the manifests and configurations, and not for the layers.
func ReadImage(layout []model.File, read func(model.File) ([]byte, error)) (ImagePlatforms, error) {
	return imagefile.ReadPlatforms(layout, read)
}
