// This file detects that `forgeyard ship` would deploy an outdated image, when the image comes from service.yaml and not from --image.

package releasefiles

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// ImpliedImage is an image that is specified in the service file, and not on the command line.
type ImpliedImage struct {
	Source  string    // the value that --image would need in order to select this image
	Pulled  bool      // whether the hosts pull it from a registry
	id      string    // the image's id, in the form of model.DeployedImage
	digest  string    // what the registry's tag means now, once that is known
	written time.Time // the modification time of the image's archive or layout, or else of the file that names the image; zero if unknown
}

// impliedImage describes the image that the service file specifies. It returns nil if --image was given, or if the image's ID is not known. source is where
// the image was read from.
func (s *Shipment) impliedImage(from Sources, source string) *ImpliedImage {
	switch {
	case from.Image != "" || from.Keep != nil:
		return nil
	case s.Pulled != "":
		return &ImpliedImage{Source: s.Pulled, Pulled: true, id: s.Pulled, written: writtenAt(from.Service)}
	case s.platforms == nil:
		return nil
	}
	return &ImpliedImage{Source: source, id: s.platforms.ID().String(), written: writtenAt(source)}
}

func writtenAt(path string) time.Time {
	info, err := os.Stat(path)
	if err == nil && info.IsDir() {
		info, err = os.Stat(filepath.Join(path, "index.json"))
	}
	if err != nil || info.ModTime().Unix() <= 1 { // Reproducible builds give their files the time 0 or 1.
		return time.Time{}
	}
	return info.ModTime()
}

// ReplacedBy returns the live version if the live image is newer than image i, and "" otherwise. Images are compared by their
// position in deployed. If i is not listed, for example because its release was pruned, its file's modification time is used instead.
func (i ImpliedImage) ReplacedBy(deployed []model.DeployedImage) string {
	live := slices.IndexFunc(deployed, func(d model.DeployedImage) bool { return d.Live })
	// A tag stands for each digest that it has had.
	same := func(d model.DeployedImage) bool { return d.ID == i.id || strings.HasPrefix(d.ID, i.id+"@") }
	if live < 0 || same(deployed[live]) {
		return ""
	}
	own := slices.IndexFunc(deployed, same)
	if own > live || own < 0 && !i.written.IsZero() && i.written.Before(deployed[live].Since) {
		return deployed[live].Version
	}
	return ""
}
