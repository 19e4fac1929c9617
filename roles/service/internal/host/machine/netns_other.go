// Other systems than Linux have no network namespaces.

//go:build !linux

package machine

import "errors"

func inNetworkOf(int, func()) error { return errors.ErrUnsupported }
