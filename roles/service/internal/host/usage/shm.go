// This file measures a container's /dev/shm. Its files count towards the container's memory limit even if no process maps them.

package usage

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

const shmPath = "/dev/shm"

// privateShm returns the number of bytes used in a process's own /dev/shm. It returns 0 if the process
// shares the host's /dev/shm, or if the keeper lacks permission to read it.
func privateShm(pid int) int64 {
	const tmpfsMagic = 0x01021994
	path := fmt.Sprintf("/proc/%d/root%s", pid, shmPath)
	theirs, err := os.Stat(path)
	if ours, _ := os.Stat(shmPath); err != nil || os.SameFile(ours, theirs) { // The error is ignored, because the host may have no /dev/shm.
		return 0
	}
	var stat syscall.Statfs_t
	if syscall.Statfs(path, &stat) != nil || stat.Type != tmpfsMagic {
		return 0
	}
	return int64(stat.Blocks-stat.Bfree) * int64(stat.Bsize)
}

// mappedShm returns the part of a process's proportional set size (PSS) that comes from files in
// /dev/shm. These bytes overlap with those that privateShm reports.
func mappedShm(pid int) (size int64) {
	smaps, _ := os.ReadFile(fmt.Sprintf("/proc/%d/smaps", pid)) // The process may have ended.
	inShm := false
	for line := range strings.Lines(string(smaps)) {
		switch key, rest, _ := strings.Cut(line, " "); {
		case !strings.HasSuffix(key, ":"):
			// This is the header line of a memory mapping, with the fields: addresses, permissions, offset, device, inode and path.
			fields := strings.Fields(rest)
			inShm = len(fields) >= 5 && strings.HasSuffix(fields[0], "s") && strings.HasPrefix(fields[4], shmPath+"/")
		case inShm && key == "Pss:":
			kib, _ := strconv.ParseInt(strings.Trim(rest, " kB\n"), 10, 64) // The kernel wrote the number, so it is valid.
			size += kib << 10
		}
	}
	return size
}
