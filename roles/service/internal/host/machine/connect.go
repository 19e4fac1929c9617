// This file probes the private ports of processes, along the same path as the proxy's connections.

package machine

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/probe"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// routeTimeout is how long to wait for a test connection to a container's published port to reach the
// container. It leaves time to resend one lost ARP request.
const routeTimeout = 1500 * time.Millisecond

// Connect checks that a process listens at an address.
func (m *Machine) Connect(ctx context.Context, address string) error {
	conn, err := m.dialProcess(ctx, address)
	if err != nil {
		return err
	}
	return conn.Close()
}

// Ping implements probe.Network.
func (m *Machine) Ping(ctx context.Context, address string) error {
	conn, err := m.dialProcess(ctx, address)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.CloseWrite() // An error only means that the process has already closed the connection.
	// The read may return data, a connection reset or EOF. Each proves that the process has accepted the connection.
	if _, err := conn.Read(make([]byte, 1)); err != nil && ctx.Err() != nil {
		return probe.ErrNotClosed
	}
	_ = conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
	_, _ = io.CopyN(io.Discard, conn, 64<<10) // Unread bytes would turn the close into a reset, which servers log.
	return nil
}

// CheckRoute implements probe.Network.
func (m *Machine) CheckRoute(ctx context.Context, address string) error {
	if err := m.Connect(ctx, address); errors.Is(err, probe.ErrNoRoute) {
		return err
	}
	return nil
}

// dialProcess connects to a process's private port. For a container, a successful dial is not enough, because the runtime accepts connections
// even if nothing listens inside. So dialProcess also checks that a process listens in the container, and that the connection reaches it.
func (m *Machine) dialProcess(ctx context.Context, address string) (*net.TCPConn, error) {
	s := m.running.containerAt(address)
	if s == nil {
		return dialTCP(ctx, address)
	}
	pid, err := m.containers.checkListens(ctx, s)
	if err != nil {
		return nil, err
	}
	before, counted := container.Arrivals(pid)
	arriving, cancel := context.WithTimeout(ctx, routeTimeout)
	defer cancel()
	conn, err := dialTCP(arriving, address)
	for pause := (backoff.Pause{First: time.Millisecond, Limit: 50 * time.Millisecond}); ; {
		if now, running := container.Arrivals(pid); !counted || !running || now != before {
			return conn, err
		}
		if pause.Sleep(arriving) != nil {
			break
		}
	}
	if conn != nil {
		_ = conn.Close()
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	// Check again that the container is listening, because its process may have just closed the port.
	if _, err := m.containers.checkListens(ctx, s); err != nil {
		return nil, err
	}
	m.containers.rules.suspect()
	return nil, probe.ErrNoRoute
}

func dialTCP(ctx context.Context, address string) (*net.TCPConn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// checkListens fails unless a process in the container listens on the service's port. It returns the pid of the container's first process.
func (c *containers) checkListens(ctx context.Context, s *supervised) (pid int, err error) {
	r, err := c.runtime()
	if err != nil {
		return 0, err
	}
	if s.insidePID.Load() == 0 {
		s.insidePID.Store(int64(r.PID(ctx, s.Container)))
	}
	pid = int(s.insidePID.Load())
	if container.Listens(pid, s.insidePort) != container.Reachable {
		return 0, fmt.Errorf("nothing in the container listens on 0.0.0.0:%d; %s", s.insidePort, adviseOnListeners(container.Listeners(pid), s.insidePort))
	}
	return pid, nil
}

// adviseOnListeners returns advice for a container that does not listen on the service's port. It names the addresses on which the container listens instead.
func adviseOnListeners(found []netip.AddrPort, port int) string {
	if len(found) == 0 {
		return "it has opened no TCP port"
	}
	advice := "name the process's port in service.yaml as `port`, or without that file with ship --port"
	var addresses []string
	for _, address := range found {
		if addresses = append(addresses, address.String()); int(address.Port()) == port {
			advice = "make the process listen on 0.0.0.0, because nothing reaches a container's loopback"
		}
	}
	return fmt.Sprintf("it listens on %.200s; %s", strings.Join(addresses, ", "), advice)
}

// CheckListens implements probe.Containers.
func (m *Machine) CheckListens(ctx context.Context, address string) (err error) {
	if s := m.running.containerAt(address); s != nil {
		_, err = m.containers.checkListens(ctx, s)
	}
	return err
}

// CheckHealthCommand implements probe.Containers.
func (m *Machine) CheckHealthCommand(address string) error {
	var report supervisor.HealthReport
	if s := m.running.containerAt(address); s != nil {
		report = supervisor.ReadContainedReport(m.containers.folder(s.Container, reportFile)).Health
	}
	switch {
	case report.Healthy:
		return nil
	case report.TimedOut:
		return errors.New("health.command did not end within health.timeout")
	case report.Status != 0:
		return fmt.Errorf("health.command: exit status %d", report.Status)
	}
	return errors.New("health.command has not finished yet")
}
