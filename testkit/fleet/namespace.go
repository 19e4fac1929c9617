// This file creates network namespaces that disappear when this process exits.

package fleet

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// namespace is an unnamed network namespace. The open file keeps it alive and is used to enter it.
type namespace struct{ file *os.File }

// newNamespace makes an empty network namespace whose loopback is up. It needs root.
func newNamespace() (*namespace, error) {
	var ns namespace
	err := onThread(func() (err error) {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		ns.file, err = os.Open("/proc/thread-self/ns/net")
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("network namespace: %w", err)
	}
	if err := ns.ip("link set lo up"); err != nil {
		return nil, errors.Join(err, ns.close())
	}
	return &ns, nil
}

// onThread runs do on a dedicated thread that exits afterwards, so that the runtime never reuses a thread that has
// changed its namespace.
func onThread(do func() error) error {
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread()
		done <- do()
	}()
	return <-done
}

// enter moves the calling thread, which must be locked, into the namespace.
func (n *namespace) enter() error {
	if err := unix.Setns(int(n.file.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter a network namespace: %w", err)
	}
	return nil
}

// do runs a function in the namespace. Sockets that it opens stay there.
func (n *namespace) do(what func() error) error {
	return onThread(func() error {
		if err := n.enter(); err != nil {
			return err
		}
		return what()
	})
}

// dial connects from inside the namespace.
func (n *namespace) dial(network, addr string) (c net.Conn, err error) {
	err = n.do(func() (err error) {
		c, err = net.Dial(network, addr)
		return err
	})
	return c, err
}

// ip runs ip(8) commands in the namespace.
func (n *namespace) ip(lines ...string) error {
	return n.do(func() error {
		cmd := exec.Command("ip", "-batch", "-")
		cmd.Stdin = strings.NewReader(strings.Join(lines, "\n") + "\n")
		if text, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("ip %s: %w: %s", strings.Join(lines, "; "), err, text)
		}
		return nil
	})
}

// path names the namespace for ip(8), which runs as a child of this process.
func (n *namespace) path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.file.Fd()) }

func (n *namespace) close() error { return n.file.Close() }
