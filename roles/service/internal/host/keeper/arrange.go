// Which instances run, which of them serves, and which public ports are open.

package keeper

import (
	"context"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// target returns the instance that is to serve, or nil.
func (e *environment) target() *wire.Instance {
	if c := e.applying(); c != nil && (!isHTTP(c) || e.active().Traffic && e.Rollout.Step.Reaches(model.Applied)) {
		return c
	}
	if c := e.converging(); c != nil && !isHTTP(c) {
		return c
	}
	if e.asking() {
		return nil
	}
	return e.Base
}

// wanted returns the instances that are to run, by ID. Only HTTP instances can run beside another one.
func (e *environment) wanted(target *wire.Instance) map[string]*wire.Instance {
	wanted := map[string]*wire.Instance{}
	beside := func(i *wire.Instance, start bool) {
		if isHTTP(i) && (start || e.units[i.ID] != nil) {
			wanted[i.ID] = i
		}
	}
	if target != nil {
		wanted[target.ID] = target
	}
	beside(e.applying(), true)
	beside(e.converging(), true)
	if r := e.active(); r != nil {
		beside(&r.Candidate, false)
	}
	if isHTTP(target) {
		beside(e.Base, false)
		if e.watch != nil {
			beside(e.watch.prior, false)
		}
		if e.front != nil {
			wanted[e.front.ID] = &e.front.Instance // until the target is healthy
		}
	}
	return wanted
}

func (e *environment) arrange() {
	target := e.target()
	wanted := e.wanted(target)
	before := e.front
	if e.front != nil && wanted[e.front.ID] == nil {
		e.front = nil
	}
	e.retireAllBut(wanted)
	for id, i := range wanted {
		// A worker, or a command that activates files, starts only after all that it replaces has ended.
		if e.units[id] == nil && (isHTTP(i) || e.retiring == 0) {
			e.units[id], e.changed = e.startUnit(*i), true
		}
	}
	e.openPorts()
	if target != nil {
		if u := e.units[target.ID]; u != nil && (e.front == nil || u.isHealthy()) {
			e.front = u
		}
	}
	e.route()
	if e.front != before {
		e.changed = true
		if c := e.applying(); c != nil && c == target {
			e.Rollout.Switched = true
		}
		if e.front != nil {
			e.log.Info("switched", "version", e.front.Revision.Version, "instance", e.front.ID)
		}
	}
	e.unlink(target)
}

func (e *environment) route() {
	switch u := e.front; {
	case u == nil || !isHTTP(&u.Instance):
		e.router.Route(nil)
	case u.backend == nil:
		e.router.Hold()
	default:
		e.router.Route(u.backend)
	}
}

// retireAllBut drains and stops the units that are not wanted. The front must not be one of them.
func (e *environment) retireAllBut(wanted map[string]*wire.Instance) {
	e.route()
	for id, u := range e.units {
		if wanted[id] == nil {
			delete(e.units, id)
			e.retiring++
			u.retire()
		}
	}
}

// unlink removes `current` when the environment no longer serves files.
func (e *environment) unlink(target *wire.Instance) {
	isFiles := func(i *wire.Instance) bool { return i != nil && i.Revision.Kind() == model.Files }
	switch {
	case isFiles(target) || e.front != nil && isFiles(&e.front.Instance):
		e.unlinked = false
	case !e.unlinked && e.retiring == 0 && !e.asking():
		_ = os.Remove(e.folder.current()) // it is absent for the other kinds
		e.unlinked = true
	}
}

type openPort struct {
	Port
	drain time.Duration
}

// openPorts keeps exactly the public ports of the units open.
func (e *environment) openPorts() {
	needed := map[string]bool{}
	for _, u := range e.units {
		needed[u.Revision.Listen] = isHTTP(&u.Instance)
	}
	for listen, p := range e.ports {
		if !needed[listen] {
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
		listen, problem := u.Revision.Listen, ""
		if _, open := e.ports[listen]; !open && isHTTP(&u.Instance) {
			if p, err := e.Machine.Listen(e.name, e.publicAddress(listen), e.router); err != nil {
				problem = fmt.Sprintf("its public port cannot be opened: %v", err)
				e.wakeAt(time.Now().Add(time.Second))
			} else {
				e.ports[listen] = openPort{Port: p, drain: time.Duration(u.Revision.Service.Drain)}
			}
		}
		if u.portError != problem {
			u.portError, e.changed = problem, true
		}
	}
}

func (e *environment) publicAddress(listen string) string {
	if host, port, err := net.SplitHostPort(listen); err == nil && host == "" {
		return net.JoinHostPort(e.Bind, port)
	}
	return listen
}
