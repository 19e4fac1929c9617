// The XDG_RUNTIME_DIR of a job that may run Podman without root.
//
// Without that variable and without /run/user/ID, Podman keeps its network namespaces below the job's TMPDIR. AppArmor
// lets pasta open a namespace only below /run/user or /tmp, and it resolves links.

package agent

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

const runtimeDirVariable = "XDG_RUNTIME_DIR"

func (p *places) runtimeDirPrefix() string { return p.linkPrefix + "run-" }

// addRuntimeDir gives a job a private folder in linkDir, if its Podman would need one. The job can run without it.
func (a *Agent) addRuntimeDir(j job) error {
	if _, set := j.env[runtimeDirVariable]; set || j.Image != "" || os.Getuid() == 0 {
		return nil
	} else if _, err := os.Stat(fmt.Sprint("/run/user/", os.Getuid())); err == nil {
		return nil
	} else if _, err := exec.LookPath("podman"); err != nil {
		return nil
	}
	dir := a.places.runtimeDirPrefix() + rand.Text()[:8]
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	j.env[runtimeDirVariable], j.place.runtimeDir = dir, dir
	return nil
}

func (a *Agent) removeRuntimeDir(at *place) error {
	if at.runtimeDir == "" {
		return nil
	}
	return a.workspaceAt(at.runtimeDir).remove()
}

// removeOldRuntimeDirs removes the folders that an earlier process has left. Any user can create such a name.
func (a *Agent) removeOldRuntimeDirs() (err error) {
	dirs, _ := filepath.Glob(a.places.runtimeDirPrefix() + "*") // the pattern is valid
	for _, dir := range dirs {
		if info, gone := os.Lstat(dir); gone == nil && info.IsDir() && int(info.Sys().(*syscall.Stat_t).Uid) == os.Getuid() {
			err = errors.Join(err, a.workspaceAt(dir).remove())
		}
	}
	return err
}
