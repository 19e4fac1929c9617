// Package folder defines the layout of an environment's folder on a host. The layout is an on-disk format, so changes must stay compatible.
package folder

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// StateFile is the base name of an environment's state file; Folder.State returns its path. The file's
// presence marks a directory as an environment's folder.
const StateFile = "state.json"

// Folder is the path of an environment's folder: environments/PROJECT/NAME below the keeper's folder.
type Folder string

func (f Folder) path(elem ...string) string { return filepath.Join(string(f), filepath.Join(elem...)) }

// Environment returns the environment's name.
func (f Folder) Environment() string {
	return filepath.Base(filepath.Dir(string(f))) + "/" + filepath.Base(string(f))
}

// State returns the path of the file with the state that the keeper needs after a reboot.
func (f Folder) State() string { return f.path(StateFile) }

// Revisions returns the folder that has one subfolder for each staged revision.
func (f Folder) Revisions() string { return f.path("revisions") }

// Revision returns the folder with the files of one revision.
func (f Folder) Revision(id string) string { return f.path("revisions", id) }

// Staging returns the folder for the revisions that are still being downloaded.
func (f Folder) Staging() string { return f.path("staging") }

// Current returns the path of the symlink to the active revision of a service that consists only of files.
func (f Folder) Current() string { return f.path("current") }

// Data returns the service's data folder. The keeper never deletes it.
func (f Folder) Data() string { return f.path("data") }

// Volumes returns the folder of all volumes, or that of the named volume. The keeper never deletes a volume.
func (f Folder) Volumes(name ...string) string { return f.path("volumes", filepath.Join(name...)) }

// VolumeSeed returns the name of the folder that holds a volume's initial content. That content consists of the
// files that the release has at the volume's path. Revisions with a container image do not use this folder.
func VolumeSeed(name string) string { return ".volume-" + name }

// User returns the path of the file that records which user runs the environment's commands. The file is kept for as long as the data.
func (f Folder) User() string { return f.path("user.json") }

// Output returns the path of the log of the processes' output.
func (f Folder) Output() string { return f.path("output.log") }

// Requests returns the path of the proxy's request log.
func (f Folder) Requests() string { return f.path("requests.log") }

// Rules returns the path of the file with the access rule and the maintenance settings.
func (f Folder) Rules() string { return f.path("rules.json") }

// Domains returns the path of the file with the domain names, their certificates and their keys.
func (f Folder) Domains() string { return f.path("domains.json") }

// Images returns the folder that records which container images have been loaded. If a revision is given, it returns that revision's subfolder.
func (f Folder) Images(revision ...string) string {
	return f.path("images", filepath.Join(revision...))
}

// Secrets returns the folder of the stored secrets or, given an instance, that instance's file. Files are
// named by instance and not by secret version, because version numbers can be reused after a database restore.
func (f Folder) Secrets(instance ...string) string {
	return f.path("secrets", filepath.Join(instance...))
}

// Create makes the folder. Services and web servers of other users must be able to reach the revisions.
func (f Folder) Create() error {
	if err := os.MkdirAll(f.Revisions(), 0o755); err != nil {
		return err
	}
	project := filepath.Dir(string(f))
	all := filepath.Dir(project)
	return errors.Join(atomicfile.SyncDir(project), atomicfile.SyncDir(all), atomicfile.SyncDir(filepath.Dir(all)))
}

// Link atomically points the symlink Current at a revision.
func (f Folder) Link(id string) error {
	next := f.Current() + ".new"
	_ = os.Remove(next) // A crash may have left this temporary symlink behind.
	if err := os.Symlink(filepath.Join("revisions", id), next); err != nil {
		return err
	}
	return atomicfile.Rename(next, f.Current())
}
