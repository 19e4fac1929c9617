// Which instances run, and which of them serves.

package keeper

import (
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// overlaps reports whether an instance can run beside another one. `switch: stop-first` on either side of a change
// forbids it, since the way back meets the same lock.
func (e *environment) overlaps(i *wire.Instance) bool {
	involved := []*wire.Instance{i, e.Base, e.applying(), e.converging()}
	if e.front != nil {
		involved = append(involved, &e.front.Instance)
	}
	return isHTTP(i) && e.retiringAlone == 0 && !slices.ContainsFunc(involved, stopsFirst)
}

func stopsFirst(i *wire.Instance) bool {
	return i != nil && i.Revision.Service.Switch == model.StopFirst
}

// target returns the instance that is to serve, or nil.
func (e *environment) target() *wire.Instance {
	if c := e.applying(); c != nil && (!e.overlaps(c) || e.active().Traffic && e.Rollout.Step.Reaches(model.Applied)) {
		return c
	}
	if c := e.converging(); c != nil && !e.overlaps(c) {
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
		if e.overlaps(i) && (start || e.units[i.ID] != nil) {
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
	if e.overlaps(target) {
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
	e.arrangeCrew(e.crewTarget())
	e.deactivate(target)
	for id, i := range wanted {
		// A worker, or a command that activates files, starts only after all that it replaces has ended.
		if e.units[id] == nil && (e.overlaps(i) || e.retiring == 0) {
			e.units[id], e.changed = e.startUnit(*i), true
		}
	}
	e.openPorts(target)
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
	case u == nil && answers(e.target()) && e.ctx.Err() == nil: // its predecessor is still stopping
		e.router.Hold()
	case u == nil:
		e.router.Route(nil)
	default:
		e.router.Set(u.backend, u.backend == nil && isHTTP(&u.Instance), e.mounts(&u.Instance))
	}
}

// retireAllBut drains and stops the units that are not wanted. The front must not be one of them.
func (e *environment) retireAllBut(wanted map[string]*wire.Instance) {
	e.route()
	for id, u := range e.units {
		if wanted[id] == nil {
			delete(e.units, id)
			if e.retiring++; stopsFirst(&u.Instance) {
				e.retiringAlone++
			}
			u.retire()
		}
	}
}

func isFiles(i *wire.Instance) bool { return i != nil && i.Revision.Kind() == model.Files }

// deactivate undoes `activate` once the host no longer serves files. Its failure holds nothing up.
func (e *environment) deactivate(target *wire.Instance) {
	switch rev := e.Activated; {
	case isFiles(target):
		if e.Activated, e.warning = nil, ""; len(target.Revision.Service.Deactivate) > 0 {
			e.Activated = &target.Revision
		}
	case rev != nil && e.retiring == 0 && !e.asking() && (e.front == nil || !isFiles(&e.front.Instance)):
		e.retiring++
		e.work.Go(func() {
			err := e.runOnce(e.ctx, *rev, Deactivate, rev.Service.Deactivate, time.Duration(rev.Service.Timeout), new(output.Tail))
			e.post(func() {
				if e.retiring--; e.Activated == rev {
					e.Activated = nil
				}
				if err != nil {
					e.warning = err.Error()
					e.output.Note(rev.Version, e.warning)
				}
			})
		})
	}
}

// unlink removes `current` when the environment no longer serves files.
func (e *environment) unlink(target *wire.Instance) {
	switch {
	case isFiles(target) || e.front != nil && isFiles(&e.front.Instance):
		e.unlinked = false
	case !e.unlinked && e.retiring == 0 && !e.asking():
		_ = os.Remove(e.folder.current()) // it is absent for the other kinds
		e.unlinked = true
	}
}
