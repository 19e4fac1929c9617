// This file reuses the image of an earlier release.

package releasefiles

import (
	"path"
	"strings"

	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// KeptImage is the live release's image, which --keep-image reuses.
type KeptImage struct {
	Release model.Release
	Image   string // the image's folder in the release, or its name and digest in a registry
	Pulled  bool
}

// keepFiles adds the image files of an earlier release to this shipment, so that they are not uploaded
// again. If the user gave no --file, it also adds that release's other files.
func (s *Shipment) keepFiles(kept KeptImage) {
	folder, keepOthers := path.Clean(kept.Image), len(s.Files) == 0
	if kept.Pulled {
		s.Pulled = kept.Image
	} else if s.remove(folder); kept.Release.Image != nil {
		s.ImageFolder, s.imageID = kept.Release.Image.Folder, &kept.Release.Image.ID
	}
	for _, f := range kept.Release.Files {
		if strings.HasPrefix(f.Name, folder+"/") || keepOthers && f.Name != service.GeneratedMarker {
			s.Files = append(s.Files, File{File: f})
			s.To.markSent(f.Digest)
		}
	}
}
