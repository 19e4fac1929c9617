// Which public ports are open, and how two environments hand one over.

package keeper

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

type openPort struct {
	Port
	drain time.Duration
}

// openPorts keeps exactly the public ports of the units open, and that of a target which waits for its predecessor's end.
func (e *environment) openPorts(target *wire.Instance) {
	e.awaitPort()
	needed := map[string]bool{}
	for _, u := range e.units {
		needed[u.Revision.Listen] = needed[u.Revision.Listen] || listens(&u.Instance)
	}
	if listens(target) {
		needed[target.Revision.Listen] = true
	}
	for listen, p := range e.ports {
		if !needed[listen] || e.mustYield(listen) {
			delete(e.ports, listen)
			p.Close()
			e.work.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), p.drain)
				defer cancel()
				p.Drain(ctx)
			})
		}
	}
	for _, u := range e.units {
		problem := ""
		if err := e.openPort(u); err != nil {
			problem = fmt.Sprintf("its public port cannot be opened: %v", err)
			e.wakeAt(time.Now().Add(time.Second))
		}
		if u.portError != problem {
			u.portError, e.changed = problem, true
		}
	}
}

func (e *environment) openPort(u *unit) error {
	listen := u.Revision.Listen
	if _, open := e.ports[listen]; open || !listens(&u.Instance) {
		return nil
	}
	if e.mustYield(listen) {
		return errors.New("it belongs to another environment now")
	}
	p, err := e.Machine.Listen(e.name, e.publicAddress(listen), e.router)
	if err == nil {
		e.ports[listen] = openPort{Port: p, drain: time.Duration(u.Revision.Service.Drain)}
	}
	return err
}

// awaitPort tells the other environments which port this one's decision is waiting for.
func (e *environment) awaitPort() {
	address := ""
	if c := e.convergence; c != nil && c.blocked {
		address = e.publicAddress(c.decision.Instance.Revision.Listen)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if address == "" {
		delete(e.awaited, e.name)
	} else if e.awaited[e.name] != address {
		e.awaited[e.name] = address
		for _, other := range e.environments {
			signal(other.wake)
		}
	}
}

// mustYield reports whether a port is only that of an outdated instance, while another environment's decision waits for
// it. Two environments that have swapped their ports would otherwise wait for each other for ever.
func (e *environment) mustYield(listen string) bool {
	c := e.convergence
	if c == nil || c.decision.Instance == nil || c.decision.Instance.Revision.Listen == listen {
		return false
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for name, address := range e.awaited {
		if name != e.name && wire.PortsClash(address, e.publicAddress(listen)) {
			return true
		}
	}
	return false
}

func (e *environment) publicAddress(listen string) string {
	if host, port, err := net.SplitHostPort(listen); err == nil && host == "" {
		return net.JoinHostPort(e.Bind, port)
	}
	return listen
}
