// Package workspace gives each attempt new directories, and removes them afterwards, even after a crash of the agent.
package workspace

import (
	"os"
)

// These are the parts of a workspace, as paths relative to its root.
const (
	Job   = "job"   // the working directory
	Home  = "home"  // the job's home directory
	Stage = "stage" // the agent's staging area for archives
	temp  = "tmp"
)

// Workspace is the directories of one attempt.
type Workspace struct {
	Root string // the attempt's top directory; everything below it counts towards the attempt's disk limit
	Temp string // TMPDIR
	Slot int    // distinguishes concurrent attempts that use the same caches

	lease, family string
	links         []string // the links to remove at the end
	runtimeDir    string   // XDG_RUNTIME_DIR, if the agent has made one
}

// Path returns the full path of a workspace subdirectory, such as Job or Home, or of a file below one.
func (w *Workspace) Path(part string) string { return w.Root + "/" + part }

func (w *Workspace) create() error {
	if err := os.MkdirAll(w.Root, 0o700); err != nil {
		return err
	}
	for _, part := range []string{Job, Home, temp, Stage} {
		if err := os.Mkdir(w.Path(part), 0o700); err != nil {
			return err
		}
	}
	// Make the working directory readable by all, because a container that mounts it often runs as another user. The parent stays private.
	return os.Chmod(w.Path(Job), 0o755)
}

// Merge moves the contents of the unpacked tree "from" into the directory "to". Directories are merged, and
// files replace files. Any other conflict is an error, so that a symlink from another archive is never followed.
func (w *Workspace) Merge(from, to string) error {
	root, err := os.OpenRoot(w.Root)
	if err != nil {
		return err
	}
	defer root.Close()
	return mergeIn(root, from, to)
}
