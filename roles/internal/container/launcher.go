// This file manages the launcher, a copy of the Forgeyard binary that runs as a container's first process.

package container

import (
	"crypto/sha256"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const (
	insideLauncher = "/forgeyard/bin"
	self           = "/proc/self/exe"
)

// Launcher is what a container needs to run the Forgeyard binary: a folder with the binary and its dependencies, and the command line that starts it.
type Launcher struct {
	dir  string
	argv []string
}

// Start changes spec so that the launcher is the container's first process. The first of args must be
// supervisor.ContainAtInit or supervisor.ExecAtInit.
func (l Launcher) Start(spec *Spec, args ...string) {
	spec.Entrypoint, spec.Args, spec.launched = l.argv[0], slices.Concat(l.argv[1:], args), true
	spec.Mounts = append(spec.Mounts, Mount{Source: l.dir, Target: insideLauncher, ReadOnly: true, Shared: true})
}

// Command returns the command line that runs the launcher inside a container. Its words have no spaces.
func (l Launcher) Command(args ...string) string {
	return strings.Join(slices.Concat(l.argv, args), " ")
}

// Launchers manages the copies of the Forgeyard binary that a keeper or an agent uses to launch
// containers. The zero value is ready to use. It is safe for concurrent use.
type Launchers struct {
	mu       sync.Mutex
	prepared Launcher
}

// launcherDir returns the directory for this Forgeyard binary's container launcher. Each binary gets
// its own directory, because containers that an older binary started may still be running.
func launcherDir(parent string) (string, error) {
	info, err := os.Stat(self)
	if err != nil {
		return "", err
	}
	return filepath.Join(parent, "launchers", fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(nil, info.Size(), info.ModTime().UnixNano())))), nil
}

// RemoveOld removes the launchers of other Forgeyard binaries below the folder parent. No container may be using them.
func (*Launchers) RemoveOld(parent string) error {
	own, err := launcherDir(parent)
	entries, _ := os.ReadDir(filepath.Dir(own)) // A missing folder counts as empty.
	for _, entry := range entries {
		if err == nil && entry.Name() != filepath.Base(own) {
			err = os.RemoveAll(filepath.Join(filepath.Dir(own), entry.Name()))
		}
	}
	return err
}

// Prepare returns a Launcher, which uses a copy of this Forgeyard binary to start commands inside
// containers. It creates the copy in a subfolder of parent, unless the copy already exists.
func (l *Launchers) Prepare(parent string) (Launcher, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.prepared.dir != "" {
		return l.prepared, nil
	}
	dir, err := launcherDir(parent)
	files, argv, unknown := launcherFiles()
	if err = errors.Join(err, unknown); err == nil {
		if _, absent := os.Stat(dir); absent != nil {
			err = copyFiles(files, dir)
		}
	}
	if err != nil {
		return Launcher{}, fmt.Errorf("the Forgeyard binary that starts containers cannot be prepared: %w", err)
	}
	l.prepared = Launcher{dir, argv}
	if err := trimLaunchers(dir); err != nil {
		slog.Warn("cannot remove old copies of the launcher", "err", err)
	}
	return l.prepared, nil
}

// trimLaunchers removes the container launchers that earlier Forgeyard binaries installed, except the
// newest. It does not wait until no container runs, because that never happens if the keeper is always
// upgraded in place. Running containers are not affected, because they already have the files open.
func trimLaunchers(own string) error {
	entries, err := os.ReadDir(filepath.Dir(own))
	var others []os.FileInfo
	for _, entry := range entries {
		if info, unread := entry.Info(); unread == nil && entry.Name() != filepath.Base(own) {
			others = append(others, info)
		}
	}
	slices.SortFunc(others, func(a, b os.FileInfo) int { return b.ModTime().Compare(a.ModTime()) })
	for _, info := range others[min(1, len(others)):] {
		err = errors.Join(err, os.RemoveAll(filepath.Join(filepath.Dir(own), info.Name())))
	}
	return err
}

var mappedLibrary = regexp.MustCompile(`(?m)\s(/\S+\.so[.0-9]*)( \(deleted\))?$`)

// launcherFiles returns the launcher's files, as a map from name to source path, and its command line. If this
// binary is dynamically linked, the files include its C library, because an image may have a different one or none.
func launcherFiles() (files map[string]string, argv []string, err error) {
	files, argv = map[string]string{"forgeyard": self}, []string{insideLauncher + "/forgeyard"}
	program, err := elf.Open(self)
	if err != nil {
		return nil, nil, err
	}
	defer program.Close()
	for _, p := range program.Progs {
		if p.Type != elf.PT_INTERP {
			continue
		}
		loader, err := io.ReadAll(p.Open())
		maps, unread := os.ReadFile("/proc/self/maps")
		if err = errors.Join(err, unread); err != nil {
			return nil, nil, err
		}
		files["loader"] = strings.TrimRight(string(loader), "\x00")
		for _, match := range mappedLibrary.FindAllStringSubmatch(string(maps), -1) {
			files[libraryName(match[1])] = match[1]
		}
		argv = append([]string{insideLauncher + "/loader", "--library-path", insideLauncher}, argv...)
	}
	return files, argv, nil
}

// libraryName is the name by which the loader looks for a library.
func libraryName(file string) string {
	if library, err := elf.Open(file); err == nil {
		defer library.Close()
		if names, _ := library.DynString(elf.DT_SONAME); len(names) > 0 {
			return filepath.Base(names[0])
		}
	}
	return filepath.Base(file)
}

// copyFiles creates a folder with copies of the files, atomically.
func copyFiles(files map[string]string, dir string) error {
	partial := dir + ".new"
	if err := errors.Join(os.RemoveAll(partial), os.MkdirAll(partial, 0o755)); err != nil {
		return err
	}
	for name, source := range files {
		in, err := os.Open(source)
		if err != nil {
			return err
		}
		out, err := os.OpenFile(filepath.Join(partial, name), os.O_CREATE|os.O_WRONLY, 0o755)
		if err == nil {
			_, err = io.Copy(out, in)
			err = errors.Join(err, out.Sync(), out.Close())
		}
		if err = errors.Join(err, in.Close()); err != nil {
			return err
		}
	}
	return atomicfile.Rename(partial, dir)
}
