// This file reads the archive or the layout of an image, for a client that uploads it layer by layer.

package release

import (
	"io"

	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// ExpandImage converts an archive from `podman save` or `docker save` to the files of an OCI layout, as a daemon
// would. It calls "put" to store each file, and put returns the file's digest and size. If a file can be read
// directly from the archive, its reader also has a method ArchiveOffset() int64, which returns its position there.
func ExpandImage(archive io.Reader, put func(io.Reader) (model.File, error)) ([]model.File, error) {
	return imagefile.Expand(archive, put)
}

// ImagePlatforms is an image for one or more architectures.
type ImagePlatforms = imagefile.Platforms

// ReadImage returns the image of an OCI layout. It calls the callback "read" for the manifests and configurations, and not for the layers.
func ReadImage(layout []model.File, read func(model.File) ([]byte, error)) (ImagePlatforms, error) {
	return imagefile.ReadPlatforms(layout, read)
}
