// This file validates a service's volumes, which are folders on each host that are kept across revisions.

package model

import (
	"fmt"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// ErrUnkept means that a restart was refused because it would delete files that the service wrote to a VOLUME of its image.
var ErrUnkept = &access.Fault{
	Status: http.StatusConflict, Code: "FY-SVC-018", Message: "a restart would delete files of the service",
	Hint: "nothing was changed; to delete those files, repeat the request with discard_unkept",
}

// UnkeptLoss describes what replacing an environment's containers would delete, and how to save it first. warning is the
// result of Service.UnkeptVolumes.
func UnkeptLoss(environment, warning string) string {
	return fmt.Sprintf("this replaces the containers of %s, and so deletes files: %s. Adding a volume replaces the containers too, so first save the files "+
		"on the host, with podman or docker: for c in $(podman ps -qf label=forgeyard.environment=%[1]s); do podman cp $c:FOLDER saved-$c; done",
		environment, warning)
}

// overlap reports whether two clean paths are equal, or one is inside the other.
func overlap(a, b string) bool {
	return a == "." || b == "." || isBelow(a, b) || isBelow(b, a)
}

// isBelow reports whether a clean path is equal to folder or inside it.
func isBelow(name, folder string) bool { return strings.HasPrefix(name+"/", folder+"/") }

// validInImage reports whether a path is acceptable as a folder inside an image.
func validInImage(name string) bool {
	clean := path.Clean(name)
	reserved := func(folder string) bool { return isBelow(clean, folder) }
	return path.IsAbs(name) && clean != "/" && len(name) <= 200 && !strings.ContainsAny(name, "\x00\n:,*") &&
		!slices.ContainsFunc([]string{"/forgeyard", "/proc", "/sys", "/dev"}, reserved)
}

func (s Service) checkVolumes() error {
	if err := checkNames("volumes", s.Volumes); err != nil {
		return err
	}
	for _, name := range names(s.Volumes) {
		at := path.Clean(s.Volumes[name])
		switch {
		case s.Image != "" && !validInImage(s.Volumes[name]):
			return fmt.Errorf("volumes.%s: %.80q is not a folder of the image; write an absolute path like /app/storage", name, s.Volumes[name])
		case s.Image == "" && (at == "." || !fs.ValidPath(at) || len(at) > 1024 || strings.ContainsAny(at, "\x00*")):
			return fmt.Errorf("volumes.%s: %.80q is not a folder inside the release's folder; without an image, use a relative path such as data/uploads",
				name, s.Volumes[name])
		case s.WritesTo(at):
			return fmt.Errorf("volumes.%s: %s overlaps a folder listed under `writable`; a volume is writable already, so remove that entry", name, at)
		}
		for _, other := range names(s.Volumes) {
			if otherAt := path.Clean(s.Volumes[other]); other < name && overlap(at, otherAt) {
				return fmt.Errorf("volumes.%s: %s and %s overlap; name only the outer folder", name, at, otherAt)
			}
		}
	}
	return nil
}

// InVolume reports whether a file of the release is inside a volume's path, and so is hidden by that volume.
func (s Service) InVolume(file string) bool {
	return slices.ContainsFunc(names(s.Volumes), func(name string) bool { return isBelow(file, path.Clean(s.Volumes[name])) })
}

// unkept returns those of an image's VOLUME paths for which the service has no volume.
func (s Service) unkept(declared map[string]struct{}) (lost []string) {
	for _, folder := range names(declared) {
		if at := path.Clean("/" + folder); !s.InVolume(at) {
			lost = append(lost, at)
		}
	}
	return lost
}

// UnkeptData returns those of the image's declared VOLUME folders that the service does not persist. It ignores the
// usual folders for temporary files, caches and logs.
func (s Service) UnkeptData(declared map[string]struct{}) []string {
	scratch := []string{"/tmp", "/run", "/var/tmp", "/var/run", "/var/cache", "/var/log"}
	return slices.DeleteFunc(s.unkept(declared), func(at string) bool {
		return slices.ContainsFunc(scratch, func(folder string) bool { return isBelow(at, folder) })
	})
}

// LosesData reports whether UnkeptData returns any folder.
func (s Service) LosesData(declared map[string]struct{}) bool { return len(s.UnkeptData(declared)) > 0 }

// UnkeptVolumes returns a warning if a container image declares a VOLUME for which the service has no volume, and otherwise "".
func (s Service) UnkeptVolumes(declared map[string]struct{}) string {
	lost := s.unkept(declared)
	if len(lost) == 0 {
		return ""
	}
	name := "data"
	for n := 2; s.Volumes[name] != ""; n++ {
		name = fmt.Sprint("data", n)
	}
	advice := fmt.Sprintf("add to service.yaml: volumes: {%s: %.200s}", name, lost[0])
	for _, inner := range names(s.Volumes) {
		// Volumes must not overlap, so advise replacing an existing volume that lies inside the suggested path.
		if isBelow(path.Clean(s.Volumes[inner]), lost[0]) {
			advice = fmt.Sprintf("replace the volume %s, which keeps only a part, by {%s: %.200s}, and copy its files over", inner, name, lost[0])
		}
	}
	return fmt.Sprintf("the image declares VOLUME %.300s, and what the service writes there is lost when its container ends; to keep it, %s",
		strings.Join(lost, " and "), advice)
}
