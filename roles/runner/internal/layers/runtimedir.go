// This file manages the XDG_RUNTIME_DIR of a job that may run Podman without root.
//
// Without that variable and without /run/user/ID, Podman keeps its network namespaces below the job's TMPDIR.
// Networking then fails, because AppArmor lets Podman's network helper (pasta) open a namespace only below
// /run/user or /tmp. A symlink does not help, because AppArmor checks the resolved path.

package layers

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
)

// RuntimeDirs is the path prefix of one agent's runtime directories. It must be below /tmp.
type RuntimeDirs string

// Add provides a runtime directory for a job's rootless Podman, if it would otherwise have none. It creates a private
// directory, stores the path in env as XDG_RUNTIME_DIR, and returns it. If no directory is needed, it returns "".
func (prefix RuntimeDirs) Add(env map[string]string) (dir string, err error) {
	const variable = "XDG_RUNTIME_DIR"
	if _, set := env[variable]; set || os.Getuid() == 0 {
		return "", nil
	} else if _, err := os.Stat(fmt.Sprint("/run/user/", os.Getuid())); err == nil {
		return "", nil
	} else if _, err := exec.LookPath("podman"); err != nil {
		return "", nil
	}
	dir = string(prefix) + rand.Text()[:8]
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	env[variable] = dir
	return dir, nil
}

// List returns the current user's runtime directories that have this prefix. It checks their owner,
// because any user could create a directory with such a name in /tmp.
func (prefix RuntimeDirs) List() []string {
	dirs, _ := filepath.Glob(string(prefix) + "*") // The error is ignored, because Glob fails only for a malformed pattern.
	return slices.DeleteFunc(dirs, func(dir string) bool {
		info, err := os.Lstat(dir)
		return err != nil || !info.IsDir() || int(info.Sys().(*syscall.Stat_t).Uid) != os.Getuid()
	})
}
