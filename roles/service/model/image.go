// The rules of a service's image.

package model

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

func (s Service) hasLayout(files []File) bool {
	return fileNamed(files, path.Join(s.Image, "index.json")) != nil
}

func (s Service) checkImage() error {
	switch {
	case s.Image == "":
	case !runs.ValidImage(s.Image) && (!fs.ValidPath(path.Clean(s.Image)) || path.Clean(s.Image) == "."):
		return fmt.Errorf("image: %.140q is neither a folder or an archive of the release, nor a name like ghcr.io/acme/shop:1.4", s.Image)
	case s.Unpack != "":
		return errors.New("unpack: a container sees only its image; copy the files in with the Dockerfile")
	case len(s.Writable) > 0:
		return errors.New("writable: a container may write wherever its image allows; leave this out")
	}
	return s.checkPort(s.Port)
}

func (s Service) checkPort(port int) error {
	switch {
	case port != 0 && s.Image == "":
		return errors.New("port: it is for an image; without one, the process listens on $PORT")
	case port < 0 || port > 65535:
		return fmt.Errorf("port: %d is not between 1 and 65535", port)
	}
	return nil
}

// checkImageSource demands a tag or a digest of a registry's name, so that a misspelt folder never pulls a stranger's image.
func (s Service) checkImageSource(files []File) error {
	switch {
	case s.Image == "" || s.hasLayout(files):
	case fileNamed(files, path.Clean(s.Image)) != nil:
		return fmt.Errorf("image: the release has %s as a plain file; release it again, with this file's name containing \"service\", or save the image with --format oci-dir", s.Image)
	case !runs.ValidImage(s.Image) || !strings.Contains(path.Base(s.Image), ":"):
		return fmt.Errorf("image: the release has no OCI layout or archive %.140q; it has %s. A registry's name needs a tag, like ghcr.io/acme/shop:1.4", s.Image, FileNames(files))
	}
	return nil
}

// Unresolved reports whether the image is a registry's name whose digest is not known yet.
func (r Revision) Unresolved() bool { return r.Pull && r.ImageDigest == "" }

// PinnedImage returns a registry's name with the digest that it has resolved to; "" if there is none.
func (r Revision) PinnedImage() string {
	if r.ImageDigest == "" {
		return ""
	}
	name, _, _ := strings.Cut(r.Service.Image, "@")
	return name + "@" + r.ImageDigest
}
