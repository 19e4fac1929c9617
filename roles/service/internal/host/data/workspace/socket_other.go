//go:build !linux

// This is a stub. Only the CLI runs on these operating systems, and it opens no service's socket.

package workspace

const pathOnly = 0
