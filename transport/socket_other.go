// This file uses the standard UDP socket on systems other than Linux.

//go:build !linux

package transport

import "net"

func quiet(conn net.PacketConn, _ *backlog) net.PacketConn { return conn }
