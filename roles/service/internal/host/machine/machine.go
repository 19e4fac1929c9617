// Package machine gives the keeper access to the real machine: it runs processes under supervisors, opens ports, and manages users.
//
// This file locks the keeper's folder, and provides ports.
package machine

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/inherit"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/usage"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// ErrInUse means that another keeper has locked the folder.
var ErrInUse = errors.New("another keeper uses the folder")

// killTimeout is how long killed processes may take to end.
const killTimeout = 10 * time.Second

// Machine implements keeper.Machine.
type Machine struct {
	dir    string
	users  *users   // nil: everything runs as the keeper's user
	images []string // patterns of the environments that may run images; nil allows all
	log    *slog.Logger
	lock   *os.File

	filling     eventloop.Locks // per-environment locks, held while its volumes are being populated
	restic      restic.Program
	containers  containers
	front       *front.Front
	running     running
	meter       usage.Meter
	memoryKills memoryKills
	healthy     []string // the keys of the process units that were healthy under the previous binary
}

// Config holds the settings for running services on this machine.
type Config struct {
	Dir        string
	Users      bool     // each environment runs as a user of its own
	Images     []string // Images holds name patterns for the environments that may run container images. If it is nil, all may.
	SecurePort int      // the HTTPS port of domains
	Logger     *slog.Logger
}

// Open locks a keeper's folder, and waits until all processes of the previous keeper have exited. If
// the previous keeper replaced itself with this binary through exec, Open adopts its processes instead.
func Open(cfg Config) (*Machine, error) {
	m := &Machine{dir: cfg.Dir, images: cfg.Images, log: cfg.Logger, running: running{lasting: map[string]*supervised{}, inherited: map[string]*supervised{}}}
	public := routes.Settings{Files: environmentsDir(cfg.Dir), SecurePort: cfg.SecurePort}
	if os.Geteuid() == 0 && (cfg.Users || isMapped(proxyUser)) {
		public.User = proxyUser
	}
	if cfg.Users {
		m.users = &users{dir: public.Files}
	}
	m.front = front.New(front.OS{Settings: public}, cfg.Logger)
	left, err := inherit.Receive[estate]()
	if err = errors.Join(err, os.MkdirAll(public.Files, 0o755)); err != nil {
		return nil, err
	} else if left != nil {
		m.recordUsers()
		return m, m.inherit(left)
	}
	if m.lock, err = os.OpenFile(filepath.Join(cfg.Dir, "keeper.lock"), os.O_CREATE|os.O_RDONLY, 0o600); err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(m.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		err = ErrInUse
	} else if err == nil {
		err = m.endLeftovers()
	}
	if err != nil {
		return nil, errors.Join(err, m.lock.Close())
	}
	m.recordUsers()
	return m, nil
}

func environmentsDir(keeper string) string { return filepath.Join(keeper, "environments") }

// recordUsers records the users of existing environments. A failure is only logged, because the services must start
// anyway.
func (m *Machine) recordUsers() {
	if m.users == nil {
		return
	}
	if err := m.users.recordExisting(); err != nil {
		m.log.Error("cannot record the users of the environments", "err", err)
	}
}

// Close ends the proxy and unlocks the folder.
func (m *Machine) Close() error {
	m.front.Close()
	m.containers.wayOut.Close()
	return m.lock.Close()
}

// guard returns the path of a lock file that shows whether any supervised process is still running.
// Each supervisor holds a shared lock on it until its processes have exited.
func (m *Machine) guard() string { return filepath.Join(m.dir, "processes.lock") }

// mark returns the NAME=VALUE environment entry that is given to every process that the keeper starts.
// The keeper can find the processes by it, even if their supervisor was killed.
func (m *Machine) mark() string { return "FORGEYARD_KEEPER=" + m.dir }

func (m *Machine) endLeftovers() error {
	guard, err := os.OpenFile(m.guard(), os.O_RDONLY, 0)
	if errors.Is(err, os.ErrNotExist) {
		return nil // nothing has ever run here
	} else if err != nil {
		return err
	}
	defer guard.Close()
	for began := time.Now(); syscall.Flock(int(guard.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) != nil; <-time.After(5 * time.Millisecond) {
		if time.Since(began) > killTimeout {
			return fmt.Errorf("processes of the previous keeper are still running: they hold a lock on %s", m.guard())
		}
	}
	return supervisor.KillMarked([]string{m.mark()}, killTimeout)
}

// Proxy returns the object through which the keeper controls the proxy process.
func (m *Machine) Proxy() *front.Front { return m.front }

// Listen opens a public port, which the proxy's process serves.
func (m *Machine) Listen(portName, address string) (ports.Port, error) {
	p, err := m.front.Listen(routes.PortName(portName), address)
	if err != nil {
		return nil, err
	}
	return p, nil
}

// These are the bounds of the private ports. They lie above Linux's ephemeral port range, so no outgoing connection can take one before the service listens.
const firstPort, lastPort = 61000, 65535

// ReservePort returns a free private port.
func (m *Machine) ReservePort() (_ int, _ func(), err error) {
	for range 100 {
		number := firstPort + rand.IntN(lastPort-firstPort+1)
		// Keep other keepers on this machine from choosing the same port, by binding an abstract Unix socket
		// named after it. The kernel frees the socket's name when this process exits.
		var claim, trial net.Listener
		if claim, err = net.Listen("unix", "@forgeyard-port-"+strconv.Itoa(number)); err != nil {
			continue
		}
		if trial, err = net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(number)); err == nil {
			// Shut the socket down before closing it. A child that is being forked concurrently may hold a copy of
			// the descriptor, so Close alone might not free the port.
			if raw, err := trial.(*net.TCPListener).SyscallConn(); err == nil {
				_ = raw.Control(func(fd uintptr) { _ = syscall.Shutdown(int(fd), syscall.SHUT_RDWR) })
			}
			_ = trial.Close()
			return number, func() { _ = claim.Close() }, nil
		}
		_ = claim.Close()
	}
	return 0, nil, fmt.Errorf("no free port from %d to %d: %w", firstPort, lastPort, err)
}

// Transport returns a new HTTP transport for requests to the private ports of service processes.
func (m *Machine) Transport(protocol model.Protocol) http.RoundTripper {
	return proxy.NewTransport(protocol)
}

// DiskFree returns the free bytes of the file system that holds dir.
func (m *Machine) DiskFree(dir string) (int64, error) { return supervisor.DiskFree(dir) }
