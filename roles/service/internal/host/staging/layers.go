// This file shares the layers of container images between the revisions of a host.

package staging

import (
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// staged is a revision with the folder that has its files.
type staged struct {
	dir string
	model.Revision
}

// Images remembers the revision that each environment of a host has staged last, so that a promotion or a copy
// downloads no layer again. The zero value is ready for use, and safe for concurrent use.
type Images struct {
	mu   sync.Mutex
	last map[string]staged // by environment
}

func (i *Images) remember(environment string, s staged) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.last == nil {
		i.last = map[string]staged{}
	}
	i.last[environment] = s
}

func (i *Images) list() []staged {
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.Collect(maps.Values(i.last))
}

// isBlob reports whether f is a blob of the revision's container image. The service has no access to these files, so it cannot modify them.
func isBlob(rev model.Revision, f model.File) bool {
	return rev.Service.Image != "" && strings.HasPrefix(f.Name, path.Join(rev.Service.Image, "blobs")+"/")
}

// linkLayers hard-links the image layers that the host has already, so they cost neither time nor disk. It returns the
// files that are still missing.
func (s Job) linkLayers(files []model.File, repair bool) []model.File {
	sources := append([]staged{{filepath.Join(s.Revisions, s.Prior.ID), s.Prior}}, s.Images.list()...)
	return slices.DeleteFunc(slices.Clone(files), func(f model.File) bool {
		return isBlob(s.Revision, f) && slices.ContainsFunc(sources, func(from staged) bool {
			return from.dir != s.dir() && from.link(f, s.downloaded(f), repair)
		})
	})
}

// link hard-links the revision's copy of a layer, and reports whether it has a sound one.
//
// Reading a large image takes seconds, and the runtime verifies each layer that it loads. So a layer is read here only
// if it was written after its revision was staged, or if a revision's folder is being repaired.
func (s staged) link(f model.File, to string, repair bool) bool {
	i := slices.IndexFunc(s.Files, func(have model.File) bool {
		return have.Digest == f.Digest && have.Executable == f.Executable && isBlob(s.Revision, have)
	})
	if i < 0 {
		return false
	}
	folder, err := os.Stat(s.dir)
	if err != nil {
		return false
	}
	_ = os.Remove(to) // Remove the file that an earlier attempt may have left.
	if os.Link(filepath.Join(s.dir, s.Files[i].Name), to) != nil {
		return false
	}
	info, err := os.Stat(to)
	if !repair && err == nil && info.Size() == f.Size && info.ModTime().Before(folder.ModTime()) {
		return true
	}
	found, _ := hashFile(filepath.Split(to))
	if found.Digest != f.Digest {
		_ = os.Remove(to) // Otherwise the download would overwrite the other revision's file.
	}
	return found.Digest == f.Digest
}
