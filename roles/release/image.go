// Expanding the archive of an image, for a client that uploads it layer by layer.

package release

import (
	"io"

	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// ExpandImage reads what podman save or docker save writes, and returns the files of the OCI layout that a daemon would
// make of it. put stores the bytes of one file, and returns their digest and size.
func ExpandImage(archive io.Reader, put func(io.Reader) (model.File, error)) ([]model.File, error) {
	return imagefile.Expand(archive, put)
}
