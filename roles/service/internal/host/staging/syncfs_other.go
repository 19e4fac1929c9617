//go:build !linux

// Other systems cannot sync one file system and wait for it.

package staging

import (
	"errors"
	"os"
)

func syncFileSystem(*os.File) error { return errors.ErrUnsupported }
