// This file reads the time of the last change to an inode.

package volumes

import "syscall"

func changeTime(stat *syscall.Stat_t) int64 { return stat.Ctim.Nano() }
