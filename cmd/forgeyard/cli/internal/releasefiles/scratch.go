// This file chooses the directory for large temporary files.

package releasefiles

import (
	"os"

	"golang.org/x/sys/unix"
)

// scratchDir returns $TMPDIR if it is set, and otherwise prefers a directory on a disk. On many systems /tmp is a small tmpfs.
func scratchDir() string {
	const tmpfsMagic = 0x01021994
	if os.Getenv("TMPDIR") != "" {
		return os.TempDir()
	}
	cache, _ := os.UserCacheDir() // The error is ignored: the path is then empty, and Statfs rejects it.
	for _, dir := range []string{"/var/tmp", os.TempDir(), cache, os.Getenv("HOME")} {
		var system unix.Statfs_t
		if unix.Statfs(dir, &system) == nil && system.Type != tmpfsMagic && unix.Access(dir, unix.W_OK) == nil {
			return dir
		}
	}
	return os.TempDir()
}
