// This file handles the processes that Podman starts for one container and then shares with others.
//
// The supervisor of that first container adopts them. Killing them with its tree would take name resolution, or the
// whole network, from the other containers. Podman ends them itself when the last container has left.

package supervisor

import (
	"math"
	"os"
	"strconv"
	"strings"
)

// isSharedHelper reports whether a process is one of Podman's shared helpers: the DNS server for named
// networks, the uplink for rootless networks, or the process that holds the user namespace.
func isSharedHelper(pid int) bool {
	dir := "/proc/" + strconv.Itoa(pid)
	name, _ := os.ReadFile(dir + "/comm") // An exited process has no name, and is not a helper.
	switch program, _, _ := strings.Cut(strings.TrimSpace(string(name)), "."); program {
	case "aardvark-dns", "dnsmasq", "catatonit", "podman pause":
	case "slirp4netns", "pasta":
		args, _ := os.ReadFile(dir + "/cmdline")
		if !strings.Contains(string(args), "rootless-netns") && !strings.Contains(string(args), "rootless-cni") {
			return false // This network helper is not shared: it serves a single container.
		}
	default:
		return false
	}
	// A process inside a container could have the same name as a Podman helper. It would be in a nested PID namespace, so compare the depths.
	return namespaceDepth(dir) == namespaceDepth("/proc/self")
}

// namespaceDepth returns the number of nested PID namespaces in which a process has an id, or 0 if it has exited.
func namespaceDepth(dir string) int {
	status, _ := os.ReadFile(dir + "/status")
	_, rest, _ := strings.Cut(string(status), "\nNSpid:")
	ids, _, _ := strings.Cut(rest, "\n")
	return len(strings.Fields(ids))
}

// onlySharedHelpersLeft reports whether the only remaining descendant processes are helpers that Podman shares between containers.
func onlySharedHelpersLeft() bool {
	for pid := range descendants(os.Getpid(), math.MaxInt) {
		if !isSharedHelper(pid) {
			return false
		}
	}
	return true
}
