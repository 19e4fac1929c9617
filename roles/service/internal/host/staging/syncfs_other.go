//go:build !linux

// Systems other than Linux have no call that syncs a single file system and waits until that is done.

package staging

import (
	"errors"
	"os"
)

func syncFileSystem(*os.File) error { return errors.ErrUnsupported }
