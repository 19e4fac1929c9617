// This file has the flags that open a socket's inode.

package workspace

import "golang.org/x/sys/unix"

// pathOnly opens a file of any type without reading it, and without following a link.
const pathOnly = unix.O_PATH | unix.O_NOFOLLOW
