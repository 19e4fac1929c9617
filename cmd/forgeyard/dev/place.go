// This file manages the directory of a `forgeyard dev` fleet, and the pointer by which subcommands find it.

package dev

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/runner"
)

// tempPrefix begins the name of every temporary fleet directory.
const tempPrefix = "forgeyard-dev-"

// makeDir makes the directory of a new fleet.
func makeDir(keep string) (dir string, temporary bool, err error) {
	if keep == "" {
		dir, err = os.MkdirTemp("", tempPrefix)
		return dir, true, err
	}
	if dir, err = filepath.Abs(keep); err != nil {
		return "", false, err
	}
	if entries, err := os.ReadDir(dir); err == nil && len(entries) > 0 {
		return "", false, fmt.Errorf("%s is not empty: --keep needs a new or empty directory", dir)
	}
	return dir, false, os.MkdirAll(dir, 0o700)
}

func keepText(temporary bool, dir string) string {
	if temporary {
		return "temporary: Ctrl-C removes everything, --keep DIR would keep it"
	}
	return "kept in " + dir
}

// pointerFile returns the path of the file that records the directory of this user's most recently started dev fleet.
func pointerFile() string {
	return filepath.Join(os.TempDir(), fmt.Sprintf("forgeyard-dev.%d", os.Getuid()))
}

// pointedAt returns the directory of the most recently started dev fleet, or "" if none is recorded.
func pointedAt() string {
	b, err := os.ReadFile(pointerFile())
	if err != nil {
		return ""
	}
	return string(b)
}

// point records dir as the dev fleet that the subcommands act on.
func point(dir string) error { return os.WriteFile(pointerFile(), []byte(dir), 0o600) }

// unpoint removes the pointer file that records dir as the current dev fleet, unless a newer fleet has overwritten it.
func unpoint(dir string) error {
	if pointedAt() != dir {
		return nil
	}
	if err := os.Remove(pointerFile()); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// sweep removes the temporary directory that a killed fleet left behind, and returns its path, or "" if there is none.
// It never removes the directory of a fleet whose control socket answers, or one that the user chose.
func sweep() (string, error) {
	dir := pointedAt()
	if filepath.Dir(dir) != filepath.Clean(os.TempDir()) || !strings.HasPrefix(filepath.Base(dir), tempPrefix) {
		return "", nil
	}
	if _, err := os.Stat(dir); err != nil {
		return "", nil
	}
	if conn, err := net.DialTimeout("unix", filepath.Join(dir, socketName), time.Second); err == nil {
		return "", conn.Close()
	}
	return dir, runner.RemoveTree(dir)
}
