// Hosts run Linux, so other systems enlarge no pipe.

//go:build !linux

package machine

import "os"

func widenPipe(*os.File) {}
