// This file chooses the user that runs sqlite3.

package sqlite

import (
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// asOwnerOf lets root run a program as the owner of a database, but with access to every folder. A -wal or -shm that
// sqlite3 creates then belongs to the service from its first moment, and so does the copy.
func asOwnerOf(file fs.FileInfo) *syscall.SysProcAttr {
	if os.Geteuid() != 0 {
		return nil
	}
	stat := file.Sys().(*syscall.Stat_t)
	return &syscall.SysProcAttr{
		Credential:  &syscall.Credential{Uid: stat.Uid, Gid: stat.Gid, NoSetGroups: true},
		AmbientCaps: []uintptr{unix.CAP_DAC_OVERRIDE},
	}
}
