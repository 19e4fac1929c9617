// This file detects conflicts between public ports. Both the daemon's rollout planner and the keeper use it.

package wire

import "net"

// PortsClash reports whether one host cannot listen on both addresses.
func PortsClash(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	ipA, ipB := net.ParseIP(hostA), net.ParseIP(hostB)
	everywhere := ipA == nil || ipB == nil || ipA.IsUnspecified() || ipB.IsUnspecified()
	return errA == nil && errB == nil && portA == portB && (everywhere || ipA.Equal(ipB))
}
