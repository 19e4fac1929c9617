// This file applies the keeper's plan for an environment. It starts and stops processes, opens their
// ports, and selects the one that receives requests.

package keeper

import (
	"log/slog"
	"os"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/ports"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// serving manages the running processes of one environment. No other part of the keeper starts or stops a process.Unit.
type serving struct {
	environment string
	folder      folder.Folder
	loop        *eventloop.Loop
	log         *slog.Logger
	output      *output.Log
	proxy       *front.Front
	processes   *process.Set
	ports       *ports.Set

	unit *process.Unit // the process that serves requests or is about to; may be nil
	// The field "activated" is the active revision of a service that has only files and no process. The
	// revision's `deactivate` command must run when it stops serving.
	activated   *model.Revision
	undoError   error // the error of the last `deactivate` command
	delaysPorts bool  // delaysPorts is true while the keeper waits for the service to respond before it opens new ports.
	unlinked    bool  // the symlink `current` is known not to exist
	// pagePort is a `listen` setting whose port shows the maintenance page, and so is open without a process.
	pagePort string
}

// plan combines the instances that should run with those that are running now.
func (s *serving) plan(in intent) plan {
	p := plan{intent: in, exclusive: s.processes.StoppingExclusive(), workersOf: s.processes.WorkersOf(), running: map[string]bool{}}
	if s.unit != nil {
		p.serving = &s.unit.Instance
	}
	for u := range s.processes.Units() {
		p.running[u.ID] = u.Status().Healthy
	}
	return p
}

// arrange starts and stops processes so that the desired instances are running. It reports whether it
// has begun to replace the previous instance with the rollout's candidate.
func (s *serving) arrange(in intent) (switched bool) {
	p, before := s.plan(in), s.unit
	target, wanted := p.target(), p.wanted()
	s.stop(in, func(u *process.Unit) bool { return wanted[u.ID] == nil })

	p = s.plan(in) // Recompute the plan, because new processes may now have to wait for the stopping processes to exit.
	workers := p.workersTarget()
	switched = s.processes.ArrangeWorkers(workers, p.overlaps(workers)) && workers != nil && workers == in.applying
	s.deactivate(in, target)
	for id, i := range wanted {
		// A worker or an `activate` command starts only after the processes that it replaces have exited.
		if s.processes.Unit(id) == nil && (p.overlaps(i) || !s.processes.Stopping()) {
			s.processes.Start(*i)
		}
	}
	if in.closed {
		s.ports.Retain(map[string]bool{s.pagePort: true}, nil)
	} else {
		s.openPorts(target, in.move)
	}
	if s.pagePort != "" {
		_ = s.ports.Open(s.pagePort, routes.ExitGrace) // A port that cannot be opened takes no write either.
	}
	if s.delaysPorts && listens(in.base) {
		s.ports.Reserve(in.base.Revision.Listen)
	} else {
		s.ports.Reserve("")
	}
	if target != nil {
		if u := s.processes.Unit(target.ID); u != nil && (s.unit == nil || u.Status().Healthy) {
			s.unit = u
		}
	}
	s.route(in)
	if s.unit != before {
		s.loop.Again()
		switched = switched || target != nil && target == in.applying
		if s.unit != nil {
			s.log.Info("switched", "version", s.unit.Revision.Version, "instance", s.unit.ID)
		}
	}
	s.unlink(in, target)
	return switched
}

// stop drains and stops each process.Unit for which unwanted returns true, after routing requests away from it.
func (s *serving) stop(in intent, unwanted func(*process.Unit) bool) {
	if s.unit != nil && unwanted(s.unit) {
		s.unit = nil
	}
	s.route(in)
	for u := range s.processes.Units() {
		if unwanted(u) {
			s.processes.Stop(u)
		}
	}
}

// close stops all instances and workers of the environment, and closes its ports.
func (s *serving) close() {
	s.stop(intent{}, func(*process.Unit) bool { return true })
	s.processes.ArrangeWorkers(nil, false)
	s.ports.Close()
}

func (s *serving) route(in intent) {
	switch u, target := s.unit, s.plan(in).target(); {
	case in.closed:
		s.proxy.SetRoute(s.environment, nil, routes.Route{})
	case u == nil && answers(target): // The target instance has not started yet, because the previous instance is still stopping.
		s.proxy.SetRoute(s.environment, nil, in.route(s.environment, target, true))
	case u == nil:
		s.proxy.SetRoute(s.environment, nil, routes.Route{})
	default:
		status := u.Status()
		route := in.route(s.environment, &u.Instance, status.Backend == nil && isHTTP(&u.Instance))
		route.Unresponsive = status.Unresponsive != ""
		s.proxy.SetRoute(s.environment, status.Backend, route)
	}
}

// openPorts opens the public ports that the running processes need, and closes the others. It does not
// close the port of the instance "target", which may be waiting to start until the old instance has exited.
func (s *serving) openPorts(target *wire.Instance, move *ports.Move) {
	needed := map[string]bool{}
	for u := range s.processes.Units() {
		needed[u.Revision.Listen] = needed[u.Revision.Listen] || listens(&u.Instance)
	}
	if listens(target) {
		needed[target.Revision.Listen] = true
	}
	needed[s.pagePort] = true
	s.ports.Retain(needed, move)
	for u := range s.processes.Units() {
		problem := ""
		if listens(&u.Instance) && !s.delaysPorts {
			if problem = portProblem(s.ports.Open(u.Revision.Listen, time.Duration(u.Revision.Service.Drain))); problem != "" {
				s.loop.WakeAt(time.Now().Add(time.Second))
			}
		}
		u.SetPortError(problem)
	}
}

func (s *serving) servesFiles() bool { return s.unit != nil && isFiles(&s.unit.Instance) }

// deactivate runs the `deactivate` command of a file-only revision once the host no longer serves files. A failure of the command blocks nothing.
func (s *serving) deactivate(in intent, target *wire.Instance) {
	switch rev := s.activated; {
	case isFiles(target):
		s.activated, s.undoError = nil, nil
		if len(target.Revision.Service.Deactivate) > 0 {
			s.activated = &target.Revision
		}
	case rev != nil && !s.processes.Stopping() && !in.booting && !s.servesFiles():
		s.processes.Deactivate(*rev, func(err error) {
			if s.activated == rev {
				s.activated = nil
			}
			if err != nil {
				s.undoError = err
				s.output.Note(rev.Version, err.Error())
			}
		})
	}
}

// unlink removes the `current` symlink when the environment no longer serves files.
func (s *serving) unlink(in intent, target *wire.Instance) {
	switch {
	case isFiles(target) || s.servesFiles():
		s.unlinked = false
	case !s.unlinked && !s.processes.Stopping() && !in.booting:
		_ = os.Remove(s.folder.Current()) // The error is ignored, because the symlink does not exist for other kinds of service.
		s.unlinked = true
	}
}

// servesTarget reports whether the target instance is serving, with all its processes healthy.
func (s *serving) servesTarget(in intent) bool {
	target := s.plan(in).target()
	if target == nil {
		return s.unit == nil && !s.processes.Stopping() && !in.booting
	}
	return s.unit != nil && s.unit.ID == target.ID && s.unit.Status().Healthy && s.processes.WorkersAre(target, process.IsHealthy)
}

// report adds the serving instance to a report. It does not overwrite a problem that the report already has.
func (s *serving) report(r *wire.Report, in intent) {
	p := s.plan(in)
	if s.unit != nil {
		for _, w := range s.unit.Status().Warnings {
			r.Warn(w.Code, w.Text)
		}
	} else if s.undoError != nil {
		r.Warn(wire.WarnDeactivate, s.undoError.Error())
	}
	s.processes.ReportForcedStop(r)
	if target := p.target(); target != nil && r.Problem == "" {
		if u := s.processes.Unit(target.ID); u != nil && u != s.unit {
			r.Problem = u.Problem()
		}
	}
	u := s.unit
	if u == nil {
		return
	}
	r.Serving, r.Revision, r.Version = u.ID, u.Revision.ID, u.Revision.Version
	r.ServingImage = u.Revision.PinnedImage()
	r.Healthy, r.Restarts = u.Status().Healthy, u.Restarts()
	if r.Problem == "" {
		r.Problem = u.Problem()
	}
	if workers := p.workersTarget(); workers != nil {
		s.processes.ReportWorkers(r, u, workers)
	}
}
