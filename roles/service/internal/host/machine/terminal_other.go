// Hosts run Linux, so other systems open no pseudo-terminal.

//go:build !linux

package machine

import (
	"errors"
	"os"
)

func openTerminal() (master, slave *os.File, err error) { return nil, nil, errors.ErrUnsupported }
