// This file manages the HTTP and HTTPS ports that all domains of a host share.

package domains

import (
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Service is the state of the service behind an environment's domains.
type Service int

// These are the states of a service.
const (
	ServiceDown    Service = iota // it is stopped or broken, or it has taken too long to start
	ServiceAwaited                // The service is starting.
	ServiceAnswers
)

// Listeners opens and closes the ports that domains share. It is safe for concurrent use.
type Listeners struct {
	Proxy   *front.Front
	Network ports.Network
	Bind    string // an IP address; "": all
	Ports   wire.Ports
	Logger  *slog.Logger

	mu     sync.Mutex
	open   map[routes.PortName]ports.Port
	users  map[string]portUser // by environment
	closed bool
	// warned is set once a port that only other hosts' sites need has failed to open.
	warned bool
}

// portUser is an environment that needs the host's shared HTTP or HTTPS port, because it has domains.
type portUser struct {
	service Service
	secure  bool // one of its domains needs the HTTPS port
}

func (u portUser) needs(port routes.PortName) bool { return port == routes.HTTPPort || u.secure }

// Expect records that an environment is starting, and may need the shared HTTP and HTTPS ports. This
// holds until the environment's Set has loaded its saved domains, or is closed.
func (l *Listeners) Expect(environment string) {
	l.setUser(environment, &portUser{service: ServiceAwaited, secure: true})
}

// setUser records how an environment uses the shared ports for domains. Pass nil if the environment has no domains.
func (l *Listeners) setUser(environment string, user *portUser) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.users == nil {
		l.users = map[string]portUser{}
	}
	if user == nil {
		delete(l.users, environment)
	} else {
		l.users[environment] = *user
	}
}

// delays reports whether opening a shared port must wait. It must if an environment on that port is starting, and no environment
// on it is serving yet. A balancer that only checks TCP would otherwise send visitors too early. The caller holds the mutex.
func (l *Listeners) delays(port routes.PortName) (awaited bool) {
	for _, user := range l.users {
		if !user.needs(port) {
			continue
		}
		if user.service == ServiceAnswers {
			return false
		}
		awaited = awaited || user.service == ServiceAwaited
	}
	return awaited
}

// Close closes the ports permanently. Open requests continue.
func (l *Listeners) Close() {
	l.mu.Lock()
	l.closed = true
	l.mu.Unlock()
	_, _ = l.sync() // The error is ignored, because sync only closes ports here, and it fails only when it opens one.
}

// sync opens the ports that the proxy's domains need, and closes all others. It returns the needed ports that it has left closed for now.
func (l *Listeners) sync() (delayed []routes.PortName, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		l.open = map[routes.PortName]ports.Port{}
	}
	own, needed := l.Proxy.NeededPorts(), l.Proxy.RelayPorts()
	for name, isNeeded := range own {
		needed[name] = needed[name] || isNeeded
	}
	if l.closed {
		clear(needed)
	}
	for _, listener := range []struct {
		name routes.PortName
		port int
	}{{routes.HTTPSPort, l.Ports.HTTPS}, {routes.HTTPPort, l.Ports.HTTP}} {
		switch name, p := listener.name, l.open[listener.name]; {
		case p != nil && !needed[name]:
			p.Close()
			delete(l.open, name)
		case p != nil || !needed[name]:
		case l.delays(name):
			delayed = append(delayed, name)
		default:
			p, failed := l.Network.Listen(string(name), net.JoinHostPort(l.Bind, strconv.Itoa(listener.port)))
			switch {
			case failed == nil:
				l.open[name] = p
			case own[name]:
				err = fmt.Errorf("the port for the environment's domains cannot be opened: %w; "+
					"free the port, or choose another with the keeper's --%s-port", failed, name)
			case !l.warned: // The host's own sites work without this port.
				l.warned = true
				l.Logger.Warn("this host cannot pass visitors to other hosts", "port", listener.port, "err", failed)
			}
		}
	}
	return delayed, err
}
