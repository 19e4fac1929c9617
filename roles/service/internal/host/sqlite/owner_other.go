//go:build !linux

// This file is a stub for systems other than Linux, which run no keeper.

package sqlite

import (
	"io/fs"
	"syscall"
)

func asOwnerOf(fs.FileInfo) *syscall.SysProcAttr { return nil }
