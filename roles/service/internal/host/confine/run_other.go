//go:build !linux

// This file is a stub for systems other than Linux, which have no namespaces.

package confine

import "errors"

func (Spec) run() (int, error) { return 1, errors.ErrUnsupported }
