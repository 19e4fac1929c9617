// This file manages the networks and ports of containers.

package container

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// NeedsOwnNetwork reports whether a container needs a network of its own to be isolated from other containers.
// That is the case on Docker's default bridge, unless the operator has named a network.
func (r *Runtime) NeedsOwnNetwork() bool { return r.engine.docker && !r.operatorNamesNetwork() }

// EnsureNetwork creates a bridge network with a label, unless it exists.
func (r *Runtime) EnsureNetwork(ctx context.Context, name, label, value string) error {
	if _, err := r.ask(ctx, "network", "inspect", name); err == nil {
		return nil
	}
	args := []string{"network", "create", "--label", label + "=" + value}
	// Copy the MTU to the new network. The engine's --mtu applies only to the default bridge, and packets that are too large for the machine's link get lost.
	const mtuOption = "com.docker.network.driver.mtu"
	if mtu, err := r.ask(ctx, "network", "inspect", "--format", `{{index .Options "`+mtuOption+`"}}`, "bridge"); err == nil && mtu != "" {
		args = append(args, "--opt", mtuOption+"="+mtu)
	}
	_, err := r.ask(ctx, append(args, name)...)
	return err
}

// RemoveNetworks removes the container networks that are labelled label=value. They must not be in use.
func (r *Runtime) RemoveNetworks(ctx context.Context, label, value string) error {
	// Avoid `network prune`, which fails while another one runs, as when the two agents of a machine start together.
	ids, err := r.ask(ctx, "network", "ls", "--quiet", "--filter", "label="+label+"="+value)
	if err == nil && ids != "" {
		_, err = r.ask(ctx, append([]string{"network", "rm"}, strings.Fields(ids)...)...)
	}
	return err
}

// PublishedPort returns the port on loopback that leads to a container's port.
func (r *Runtime) PublishedPort(ctx context.Context, name string, port int) (int, error) {
	address, err := r.ask(ctx, "port", name, fmt.Sprintf("%d/tcp", port))
	_, number, malformed := net.SplitHostPort(address)
	if err = errors.Join(err, malformed); err != nil {
		return 0, err
	}
	return strconv.Atoi(number)
}

// PID returns the id of a container's first process on this machine, or 0 if the container does not run.
func (r *Runtime) PID(ctx context.Context, name string) int {
	// The error is ignored, because the container may not exist yet.
	text, _ := r.ask(ctx, "container", "inspect", "--format", "{{if .State.Running}}{{.State.Pid}}{{end}}", name)
	pid, _ := strconv.Atoi(text)
	return pid
}

// Listening says on which addresses a container accepts connections to a port.
type Listening int

// These are the values of Listening, from least to most reachable.
const (
	NotListening Listening = iota
	OnLoopback             // OnLoopback means that the process listens only on the container's loopback address, so a published port cannot reach it.
	Reachable
)

// Listens reports on which addresses a TCP port is open in the network namespace of process pid. It reads the kernel's socket tables
// instead of connecting. A container runtime accepts connections to a published port even if nothing in the container listens yet.
func Listens(pid, port int) Listening { return listening(socketTables(pid), port) }

// Listeners returns the TCP addresses on which anything listens in a process's network, in ascending order.
func Listeners(pid int) []netip.AddrPort {
	dockerResolver := netip.AddrFrom4([4]byte{127, 0, 0, 11})
	all := slices.DeleteFunc(listeners(socketTables(pid)), func(a netip.AddrPort) bool { return a.Addr() == dockerResolver })
	slices.SortFunc(all, netip.AddrPort.Compare)
	return slices.Compact(all)
}

func socketTables(pid int) string {
	var tables []byte
	for _, table := range []string{"tcp", "tcp6"} {
		// The error is ignored, because a process that has exited has no socket tables.
		text, _ := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "net", table))
		tables = append(tables, text...)
	}
	return string(tables)
}

func listening(tables string, port int) (found Listening) {
	for _, address := range listeners(tables) {
		switch {
		case int(address.Port()) != port:
		case address.Addr().IsLoopback():
			found = OnLoopback
		default:
			return Reachable
		}
	}
	return found
}

func listeners(tables string) (found []netip.AddrPort) {
	const listenState = "0A"
	for line := range strings.Lines(tables) {
		fields := strings.Fields(line)
		if len(fields) < 4 || fields[3] != listenState {
			continue
		}
		hexIP, hexPort, _ := strings.Cut(fields[1], ":")
		ip, badIP := hex.DecodeString(hexIP)
		port, badPort := strconv.ParseUint(hexPort, 16, 16)
		for i := 0; i+4 <= len(ip); i += 4 { // the kernel prints each word in the machine's byte order
			binary.NativeEndian.PutUint32(ip[i:], binary.BigEndian.Uint32(ip[i:]))
		}
		if address, ok := netip.AddrFromSlice(ip); ok && badIP == nil && badPort == nil {
			found = append(found, netip.AddrPortFrom(address.Unmap(), uint16(port)))
		}
	}
	return found
}
