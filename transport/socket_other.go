// The UDP socket on other systems than Linux.

//go:build !linux

package transport

import "net"

func quiet(conn net.PacketConn, _ *backlog) net.PacketConn { return conn }
