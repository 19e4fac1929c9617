// This file mounts the files of Spec.Cover over those that a program would read.

package confine

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// cover mounts each regular file below the folder `files` over the file with the same path below root.
// The calling thread must have a mount namespace of its own.
func cover(files, root string) error {
	if files == "" {
		return nil
	}
	return filepath.WalkDir(files, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		path, err := filepath.Rel(files, file)
		if err == nil {
			err = coverFile(files, root, path)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // The service may have deleted its file.
			return fmt.Errorf("mount the copy of %s: %w", path, err)
		}
		return nil
	})
}

func coverFile(files, root, path string) error {
	source, err := openBelow(files, path)
	if err != nil {
		return err
	}
	defer unix.Close(source)
	target, err := openBelow(root, path)
	if err != nil {
		return err
	}
	defer unix.Close(target)
	const descriptors = "/proc/thread-self/fd/"
	return unix.Mount(fmt.Sprint(descriptors, source), fmt.Sprint(descriptors, target), "", unix.MS_BIND, "")
}

// openBelow returns a descriptor of a path below dir. It follows no link there, because a service controls that path.
func openBelow(dir, path string) (int, error) {
	parent, err := unix.Open(dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return 0, err
	}
	defer unix.Close(parent)
	return unix.Openat2(parent, path, &unix.OpenHow{
		Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS,
	})
}

// runCovered runs the program of a Spec without a Scratch. It returns only if that fails, or has needed a new process.
func (s Spec) runCovered() (status int, err error) {
	err = unix.Unshare(unix.CLONE_NEWNS)
	if errors.Is(err, unix.EPERM) && !s.Nested {
		return s.runNested()
	}
	if err == nil {
		err = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	}
	if err == nil {
		err = cover(s.Cover, ".")
	}
	if err == nil {
		err = unix.Exec(s.Program, append([]string{s.Program}, s.Args...), os.Environ())
	}
	return 1, err
}

// runNested starts this helper again in a user namespace, in which a user other than root may mount files.
func (s Spec) runNested() (status int, err error) {
	s.Nested = true
	argv := s.Command()
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER, AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN},
		UidMappings: mappings([]Range{{Inside: os.Geteuid(), Outside: os.Geteuid(), Size: 1}}),
		GidMappings: mappings([]Range{{Inside: os.Getegid(), Outside: os.Getegid(), Size: 1}}),
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	if err := cmd.Start(); err != nil {
		return 1, fmt.Errorf("a keeper that is not root needs a user namespace to back up SQLite: %w", err)
	}
	return await(cmd, signals)
}
