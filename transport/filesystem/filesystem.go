// Package filesystem identifies the file system that holds a folder, so that processes can tell whether they share a disk.
package filesystem

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

const btrfsMagic = 0x9123683e

// Device returns a number that is the same for all folders of one file system, also through bind mounts.
func Device(dir string) (uint64, error) {
	var file unix.Stat_t
	var system unix.Statfs_t
	if err := unix.Stat(dir, &file); err != nil {
		return 0, err
	}
	// Btrfs subvolumes share their disk space, but stat gives each a different device number.
	// /proc/self/mountinfo has the number of the whole file system.
	if unix.Statfs(dir, &system) == nil && uint32(system.Type) == btrfsMagic {
		// The error is ignored: without the list of mounts, the subvolume's own device number is used.
		mounts, _ := os.ReadFile("/proc/self/mountinfo")
		resolved, _ := filepath.EvalSymlinks(dir)
		if device, found := mountedDevice(string(mounts), resolved); found {
			return device, nil
		}
	}
	return uint64(file.Dev), nil
}

// mountedDevice returns the device of the innermost mount that holds a path. mounts has the format of /proc/self/mountinfo.
func mountedDevice(mounts, path string) (device uint64, found bool) {
	unescape, longest := strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`), 0
	for line := range strings.Lines(mounts) {
		var id, parent, major, minor uint32
		var root, point string
		if _, err := fmt.Sscanf(line, "%d %d %d:%d %s %s", &id, &parent, &major, &minor, &root, &point); err != nil {
			continue
		}
		point = strings.TrimSuffix(unescape.Replace(point), "/") + "/"
		if filepath.IsAbs(path) && strings.HasPrefix(path+"/", point) && len(point) >= longest {
			device, found, longest = unix.Mkdev(major, minor), true, len(point)
		}
	}
	return device, found
}

// ID returns an identifier for a local device that is unique across machines, and valid until the next
// boot. It returns "" if the system has no boot id.
func ID(device uint64) string {
	boot, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Append(boot, device)))
}
