// This file validates a service's container image and its container settings.

package model

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

func (s Service) hasLayout(files []File) bool {
	return fileNamed(files, path.Join(s.Image, "index.json")) != nil
}

func (s Service) checkImage() error {
	switch {
	case s.Image == "":
	case !runs.ValidImage(s.Image) && (!fs.ValidPath(path.Clean(s.Image)) || path.Clean(s.Image) == "."):
		return fmt.Errorf("image: %.140q must be a folder or an archive in the release, or an image name like ghcr.io/acme/shop:1.4", s.Image)
	case s.Unpack != "":
		return errors.New("unpack: a container sees only its image; copy the files in with the Dockerfile")
	case len(s.Writable) > 0:
		return errors.New("writable: a container loses what it writes when it stops; to keep a folder, write it like volumes: {storage: /app/storage}")
	}
	if err := s.checkPort(s.Port); err != nil {
		return err
	}
	return s.checkContainerSettings()
}

var validHostname = lazyregexp.New(`^[A-Za-z0-9]([A-Za-z0-9.-]{0,61}[A-Za-z0-9])?$`)

func (s Service) checkContainerSettings() error {
	const needsImage = "%s: it is a setting of containers, and the service has no image"
	switch {
	case s.Image == "" && s.ShmSize != "":
		return fmt.Errorf(needsImage, "shm_size")
	case s.Image == "" && s.Hostname != "":
		return fmt.Errorf(needsImage, "hostname")
	case s.Image == "" && s.Init != nil:
		return fmt.Errorf(needsImage, "init")
	case s.ShmSize != "" && s.ShmSize.Bytes() == 0:
		return fmt.Errorf("shm_size: %.40q is not a size; write it like 256MiB or 2GiB", string(s.ShmSize))
	case s.Hostname != "" && !validHostname.MatchString(s.Hostname):
		return fmt.Errorf("hostname: %.80q is not a host name; use up to 63 letters, digits, dots and hyphens, like rabbit-1", s.Hostname)
	}
	return nil
}

// checkArgs checks the arguments for an image's ENTRYPOINT.
func (s Service) checkArgs(run, args []string) error {
	switch {
	case len(args) == 0:
		return nil
	case s.Image == "":
		return errors.New("args: this field passes arguments to the ENTRYPOINT of an image; without an image, write the whole command under `run`")
	case len(run) > 0:
		return errors.New("args: `run` replaces the image's ENTRYPOINT, while `args` keeps it; give only one of the two")
	}
	return checkArguments("args", append([]string{"entrypoint"}, args...))
}

func (s Service) checkPort(port int) error {
	switch {
	case port != 0 && s.Image == "":
		return errors.New("port: this field is only for an image; without one, the process listens on $PORT")
	case port < 0 || port > 65535:
		return fmt.Errorf("port: %d is not between 1 and 65535", port)
	}
	return nil
}

// checkImageSource checks that s.Image names either an image inside the release or one in a registry. A registry
// reference must have a tag or a digest. Otherwise a misspelled folder name could pull someone else's image.
func (s Service) checkImageSource(files []File) error {
	switch {
	case s.Image == "" || s.hasLayout(files):
	case fileNamed(files, path.Clean(s.Image)) != nil:
		return fmt.Errorf("image: the release has %s as a plain file, not as an image; make it with podman save or docker save, "+
			"and release it again with a service file whose name ends in .yaml, .yml or .json", s.Image)
	case !runs.ValidImage(s.Image) || !strings.Contains(path.Base(s.Image), ":"):
		return fmt.Errorf("image: the release has no OCI layout or archive %.140q; it has %s. An image from a registry needs a tag, like ghcr.io/acme/shop:1.4",
			s.Image, FileNames(files))
	}
	return nil
}

// Unresolved reports whether the image comes from a registry and its digest is not known yet.
func (r Revision) Unresolved() bool { return r.Pull && r.ImageDigest == "" }

// PinnedImage returns the image's name in its registry with the resolved digest, or "" if no digest has been resolved.
func (r Revision) PinnedImage() string {
	if r.ImageDigest == "" {
		return ""
	}
	name, _, _ := strings.Cut(r.Service.Image, "@")
	return name + "@" + r.ImageDigest
}
