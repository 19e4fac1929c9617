// This file leaves the limit on a socket's unsent bytes at its default on systems other than Linux.

//go:build !linux

package s3http

import "syscall"

func limitUnsent(_, _ string, _ syscall.RawConn) error { return nil }
