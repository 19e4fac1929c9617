//go:build !linux

// Only the CLI runs on other systems, so nothing reads the times of inodes there.

package volumes

import "syscall"

func changeTime(*syscall.Stat_t) int64 { return 0 }
