//go:build !linux

// This is a stub. Only the CLI runs on these operating systems, and it never reads an inode's ctime.

package volumes

import "syscall"

func changeTime(*syscall.Stat_t) int64 { return 0 }
