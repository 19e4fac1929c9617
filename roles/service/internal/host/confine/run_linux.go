// This file builds the file system and the namespaces, and runs the program in them.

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

// systemFiles lists the host paths that a confined program needs for shared libraries, DNS lookups and
// TLS verification. None of them contains secrets.
var systemFiles = []string{
	"/lib", "/lib64", "/usr/lib", "/usr/lib64", "/etc/ld.so.cache", "/etc/hosts", "/etc/resolv.conf", "/etc/nsswitch.conf",
	"/etc/ssl/certs", "/etc/ca-certificates", "/etc/pki/ca-trust", "/etc/pki/tls/certs", "/usr/share/ca-certificates", "/usr/local/share/ca-certificates",
	"/dev/null", "/dev/urandom",
}

// insideProgram is the path of the program in the new file system.
const insideProgram = "/program"

func (s Spec) run() (status int, err error) {
	if s.Scratch == "" {
		return s.runCovered()
	}
	program := OwnBinary
	if s.Program != OwnBinary {
		program = insideProgram
		s.Mounts = append(s.Mounts, Mount{Source: s.Program, Target: insideProgram})
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	if err := s.enter(); err != nil {
		return 1, err
	}
	cmd := exec.Command(program, s.Args...)
	cmd.Args[0], cmd.Dir, cmd.Stdin, cmd.Stdout, cmd.Stderr = filepath.Base(s.Program), "/", os.Stdin, os.Stdout, os.Stderr
	// The new user namespace is owned by the host's root user. That keeps processes outside the namespace
	// from reading the program's environment variables, even if they run as the same user as the program.
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID, Credential: &syscall.Credential{},
		UidMappings: mappings(s.Users), GidMappings: mappings(s.Groups), GidMappingsEnableSetgroups: true,
	}
	if err := cmd.Start(); err != nil {
		return 1, err
	}
	// Unmount /proc, because its symlinks could lead out of the sandbox. This had to wait until now,
	// because cmd.Start writes the user id mappings through /proc.
	if err := unix.Unmount("/proc", unix.MNT_DETACH); err != nil {
		return 1, errors.Join(err, cmd.Process.Kill())
	}
	return await(cmd, signals)
}

// await passes signals on to a program that has started, and returns its exit status.
func await(cmd *exec.Cmd, signals <-chan os.Signal) (status int, err error) {
	go func() { // this goroutine runs until the process exits
		for range signals {
			_ = cmd.Process.Signal(syscall.SIGINT) // Send SIGINT, because restic 0.14 removes its repository lock only on that signal.
		}
	}()
	if err := cmd.Wait(); cmd.ProcessState == nil {
		return 1, err
	}
	// The program was confined, so its death is not an error of this function. Report it as a shell does.
	if status := cmd.ProcessState.Sys().(syscall.WaitStatus); status.Signaled() {
		fmt.Fprintf(os.Stderr, "Fatal: %s was ended by a signal (%s)%s\n", cmd.Args[0], status.Signal(), likelyCause(status.Signal()))
		return 128 + int(status.Signal()), nil
	}
	return cmd.ProcessState.ExitCode(), nil
}

func likelyCause(signal syscall.Signal) string {
	if signal == syscall.SIGKILL {
		return ", perhaps for lack of memory"
	}
	return ""
}

func mappings(ranges []Range) (all []syscall.SysProcIDMap) {
	for _, r := range ranges {
		all = append(all, syscall.SysProcIDMap{ContainerID: r.Inside, HostID: r.Outside, Size: r.Size})
	}
	return all
}

// enter moves the calling thread into new namespaces, with their own root directory and host name.
func (s Spec) enter() error {
	if err := unix.Unshare(unix.CLONE_NEWNS | unix.CLONE_NEWUTS); err != nil {
		return fmt.Errorf("unshare: %w", err)
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("make the mounts private: %w", err)
	}
	if err := unix.Mount("tmpfs", s.Scratch, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, "mode=755,size=1m"); err != nil {
		return fmt.Errorf("mount a new root: %w", err)
	}
	for _, path := range systemFiles {
		if err := s.bind(Mount{Source: path, Target: path}); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	for _, m := range append(s.Mounts, Mount{Source: "/proc", Target: "/proc", Writable: true}) {
		if err := s.bind(m); err != nil {
			return err
		}
		// A backup also records the owner of a volume's parent folder, so that owner must be mapped in the user namespace.
		if err := os.Chown(filepath.Dir(filepath.Join(s.Scratch, m.Target)), s.Users[0].Outside, s.Groups[0].Outside); err != nil {
			return err
		}
	}
	if err := cover(s.Cover, s.Scratch); err != nil {
		return err
	}
	if err := errors.Join(unix.Sethostname([]byte(s.Hostname)), unix.Chdir(s.Scratch)); err != nil {
		return err
	}
	if err := unix.PivotRoot(".", "."); err != nil {
		return fmt.Errorf("pivot_root: %w", err)
	}
	return errors.Join(unix.Unmount(".", unix.MNT_DETACH), unix.Chdir("/"))
}

func (s Spec) bind(m Mount) error {
	info, err := os.Stat(m.Source)
	if err != nil {
		return err
	}
	target := filepath.Join(s.Scratch, m.Target)
	if info.IsDir() {
		err = os.MkdirAll(target, 0o755)
	} else {
		err = errors.Join(os.MkdirAll(filepath.Dir(target), 0o755), os.WriteFile(target, nil, 0o644))
	}
	if err == nil {
		err = unix.Mount(m.Source, target, "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err == nil && !m.Writable && info.Mode()&fs.ModeDevice == 0 {
		err = remountReadOnly(target)
	}
	if err != nil {
		return fmt.Errorf("mount %s: %v", m.Source, err)
	}
	return nil
}

// remountReadOnly makes a mount read-only. It repeats the mount's current flags, because a user namespace is not allowed to clear them.
func remountReadOnly(target string) error {
	var stat unix.Statfs_t
	if err := unix.Statfs(target, &stat); err != nil {
		return err
	}
	kept := uintptr(stat.Flags) & (unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC)
	return unix.Mount("", target, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY|kept, "")
}
