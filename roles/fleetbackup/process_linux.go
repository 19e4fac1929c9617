// Ending a program together with its parent.

package fleetbackup

import "syscall"

// endsWithParent uses SIGINT, on which restic removes its lock and pg_restore rolls back.
func endsWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGINT} }
