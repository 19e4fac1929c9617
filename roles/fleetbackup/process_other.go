//go:build !linux

// Only Linux can end a program together with its parent.

package fleetbackup

import "syscall"

func endsWithParent() *syscall.SysProcAttr { return nil }
