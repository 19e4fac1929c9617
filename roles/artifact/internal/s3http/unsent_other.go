// Other systems keep their own bound on unsent bytes.

//go:build !linux

package s3http

import "syscall"

func limitUnsent(_, _ string, _ syscall.RawConn) error { return nil }
