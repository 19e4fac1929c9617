// This file restarts a daemon on the same port within milliseconds.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Restart kills the daemon with SIGKILL and replaces it immediately. To keep the daemon's port closed only
// briefly, it starts the new process in advance and makes it wait for its configuration. Restart returns an upper
// bound on how long the port was closed. It fails if the new daemon exits or does not bind the port in time.
func (n *Node) Restart(ctx context.Context) (gap time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	config, err := os.ReadFile(n.configFile())
	if err != nil {
		return 0, err
	}
	next, pipe, err := n.reserve(ctx)
	if err != nil {
		return 0, err
	}
	began := time.Now() // Measure the downtime from before the kill, because the port closes before the kernel reports that the process has exited.
	err = n.Kill()
	if err == nil {
		_, err = pipe.Write(config)
	}
	if err := errors.Join(err, pipe.Close()); err != nil {
		return 0, errors.Join(err, next.Kill())
	}
	n.mu.Lock()
	n.proc, n.paused = next, false
	n.mu.Unlock()
	for {
		// /proc/PID/net/udp lists the UDP sockets in the new process's network namespace.
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/udp", next.PID()))
		if err == nil && hasBoundPort(string(text), n.ownCluster.Port()) {
			return time.Since(began), nil
		}
		if err := next.waitBriefly(ctx); err != nil {
			return 0, fmt.Errorf("%s does not hold its port again: %w; see %s", n.Name, err, n.LogFile())
		}
	}
}

// hasBoundPort reports whether a /proc socket table has a socket bound to port. The local address is in the second column.
func hasBoundPort(table string, port uint16) bool {
	for line := range strings.Lines(table) {
		if f := strings.Fields(line); len(f) > 1 && strings.HasSuffix(f[1], fmt.Sprintf(":%04X", port)) {
			return true
		}
	}
	return false
}

// reserve starts a spare daemon process, and waits until it is blocked on reading its configuration from the returned pipe.
func (n *Node) reserve(ctx context.Context) (*Process, *os.File, error) {
	path := filepath.Join(n.dir, "reserve.ron")
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, nil, err
	}
	if err := unix.Mkfifo(path, 0o600); err != nil {
		return nil, nil, fmt.Errorf("make %s: %w", path, err)
	}
	p, err := startProcess(n.Name, n.binary, []string{"daemon", "--config", path}, n.env, n.dir, n.LogFile(), n.space, nil)
	if err != nil {
		return nil, nil, err
	}
	for {
		pipe, err := os.OpenFile(path, os.O_WRONLY|unix.O_NONBLOCK, 0)
		if err == nil {
			return p, pipe, nil
		}
		if !errors.Is(err, unix.ENXIO) { // ENXIO means that the daemon has not opened the pipe for reading yet.
			return nil, nil, errors.Join(err, p.Kill())
		}
		if err := p.waitBriefly(ctx); err != nil {
			return nil, nil, errors.Join(fmt.Errorf("%s has no process in reserve: %w; see %s", n.Name, err, n.LogFile()), p.Kill())
		}
	}
}

// restartTimeout is a generous timeout for a restart.
const restartTimeout = 30 * time.Second

// waitBriefly waits for a millisecond. It fails if ctx is done or the process exits.
func (p *Process) waitBriefly(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-p.done:
		return errors.New("the process exited")
	case <-time.After(time.Millisecond):
		return nil
	}
}
