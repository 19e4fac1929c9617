//go:build !linux

// This file is a stub for systems other than Linux, where a child process is not killed when its parent dies.

package fleetbackup

import "syscall"

func endsWithParent() *syscall.SysProcAttr { return nil }

func notAsRoot() *syscall.SysProcAttr { return nil }
