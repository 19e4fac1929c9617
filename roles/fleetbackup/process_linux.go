// This file makes a child program exit together with its parent.

package fleetbackup

import "syscall"

// endsWithParent makes a child get SIGINT when this process dies. restic then removes its lock, and pg_restore rolls
// back.
func endsWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT} }
