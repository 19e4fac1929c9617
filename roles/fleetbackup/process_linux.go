// This file has the attributes of child programs that only Linux offers.

package fleetbackup

import (
	"os"
	"syscall"
)

// endsWithParent makes a child get SIGINT when this process dies. restic then removes its lock, and pg_restore rolls
// back.
func endsWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT} }

// notAsRoot is like endsWithParent, and hides from PostgreSQL that this process is root, which it would refuse.
func notAsRoot() *syscall.SysProcAttr {
	const nobody = 65534
	attributes := endsWithParent()
	if os.Geteuid() == 0 {
		attributes.Cloneflags = syscall.CLONE_NEWUSER
		attributes.UidMappings = []syscall.SysProcIDMap{{ContainerID: nobody, HostID: 0, Size: 1}}
		attributes.GidMappings = []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Getegid(), Size: 1}}
	}
	return attributes
}
