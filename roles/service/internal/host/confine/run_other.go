//go:build !linux

// Only Linux has namespaces.

package confine

import "errors"

func (Spec) run() (int, error) { return 1, errors.ErrUnsupported }
