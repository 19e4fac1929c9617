// This file manages an environment's units. A unit keeps one process running. Each running instance of
// the service has a unit, and one instance also has units for its workers.

package process

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Set holds the units of an environment. Only the environment's loop calls its methods.
//
// The workers of an instance start together, and only after all workers that they replace have exited.
// The instance's main unit runs the web process, if there is one, and counts the workers' faults as its own.
type Set struct {
	cfg       Config
	units     map[string]*Unit // by instance
	workers   map[string]*Unit // by name, such as worker.2
	workersOf string           // the id of the instance to which the workers belong

	stopping          int // the number of units that are still draining or stopping, plus running `deactivate` commands
	stoppingExclusive int // the number of stopping processes that must exit before a new one may start
	stoppingWorkers   int
}

// NewSet returns an empty Set.
func NewSet(cfg Config) *Set {
	return &Set{cfg: cfg, units: map[string]*Unit{}, workers: map[string]*Unit{}}
}

// Unit returns the Unit that runs an instance's main process, or nil if the instance is not running.
func (s *Set) Unit(instance string) *Unit { return s.units[instance] }

// Units returns the main units of all running instances.
func (s *Set) Units() iter.Seq[*Unit] { return maps.Values(s.units) }

// Len returns the number of running instances.
func (s *Set) Len() int { return len(s.units) }

// Stopping reports whether a process that was told to stop has not exited yet.
func (s *Set) Stopping() bool { return s.stopping > 0 }

// StoppingExclusive reports whether a process of a service with `switch: stop-first` has been told to stop, but has not exited yet.
func (s *Set) StoppingExclusive() bool { return s.stoppingExclusive > 0 }

// Start starts an instance's main process. The instance must not have one yet.
func (s *Set) Start(i wire.Instance) {
	s.units[i.ID] = startUnit(s.cfg, i, "", func() {
		s.stopping--
		if i.Revision.Service.Switch == model.StopFirst {
			s.stoppingExclusive--
		}
	})
	s.cfg.Loop.Again()
}

// Stop drains and stops an instance's main unit. The proxy must already send its requests elsewhere.
func (s *Set) Stop(u *Unit) {
	delete(s.units, u.ID)
	s.stopping++
	if u.Revision.Service.Switch == model.StopFirst {
		s.stoppingExclusive++
	}
	u.stop()
}

// Deactivate runs a revision's `deactivate` command in the background. The event loop then passes the
// result to the done callback. Until then, s.Stopping reports true.
func (s *Set) Deactivate(rev model.Revision, done func(error)) {
	s.stopping++
	s.cfg.Loop.Go(func() {
		err := s.cfg.Runner.RunToEnd(s.cfg.Loop.Context(), rev, Deactivate, rev.Service.Deactivate, time.Duration(rev.Service.Timeout), new(output.Tail))
		s.cfg.Loop.Post(func() { s.stopping--; done(err) })
	})
}

// workerNames returns the workers that instance i should run on this host. Each key has the form PROCESS.N, and its value is PROCESS.
func workerNames(i *wire.Instance) map[string]string {
	workers := map[string]string{}
	if i == nil {
		return workers
	}
	for name, p := range i.Revision.Service.Processes {
		for n := 1; n <= p.Copies() && name != model.Web; n++ {
			workers[fmt.Sprintf("%s.%d", name, n)] = name
		}
	}
	return workers
}

// WorkersOf returns the id of the instance whose workers run or are about to start; "" if there is none.
func (s *Set) WorkersOf() string { return s.workersOf }

// ArrangeWorkers starts the workers of the target instance, which may be nil, and stops all other workers. If overlap is true,
// the new workers may start while a web process is still draining. It reports whether this call has begun to replace any worker.
func (s *Set) ArrangeWorkers(target *wire.Instance, overlap bool) (switched bool) {
	wanted, id := workerNames(target), ""
	if target != nil {
		id = target.ID
	}
	if s.workersOf != id {
		s.workersOf, switched = id, len(wanted)+len(s.workers) > 0
		s.cfg.Loop.Again()
	}
	for name, w := range s.workers {
		if w.ID != id || wanted[name] == "" || !maps.Equal(w.Revision.Addresses, target.Revision.Addresses) {
			delete(s.workers, name)
			s.stopping++
			s.stoppingWorkers++
			w.stop()
		}
	}
	for name, process := range wanted {
		if s.workers[name] == nil && s.stoppingWorkers == 0 && (s.stopping == 0 || overlap) {
			s.startWorker(*target, process, name)
		}
	}
	return switched
}

// startWorker starts one of the service's worker processes. It runs the worker from a copy of the
// revision from which all other processes are removed.
func (s *Set) startWorker(i wire.Instance, process, name string) {
	service := &i.Revision.Service
	p := service.Processes[process]
	service.Run, service.Args, service.Health, service.Port, service.Protocol = p.Run, p.Args, p.Health, p.Port, ""
	service.Processes = map[string]model.Process{process: p}
	w := startUnit(s.cfg, i, name, func() { s.stopping--; s.stoppingWorkers-- })
	// A worker's fault also counts as a fault of its instance, so that the rollout and the watch period evaluate all processes together.
	w.failed = func() {
		if owner := s.units[w.ID]; owner != nil && s.workers[name] == w {
			owner.status.Faults++
			owner.status.Exits++ // count it as an exit, because an unhealthy worker is restarted
			owner.status.Problem, owner.blamed = w.status.Problem, w
		}
	}
	s.workers[name] = w
	s.cfg.Loop.Again()
}

// Condition is a predicate on the Status of a supervised process.
type Condition func(Status) bool

// IsHealthy is the Condition that a unit's process passes its probes.
func IsHealthy(s Status) bool { return s.Healthy }

// IsSteady reports whether a Unit's current process has been healthy for as long as the setting health.steady requires.
func IsSteady(s Status) bool { return s.Steady }

// WasSteady is a Condition. It reports whether any process of a Unit has ever stayed healthy for the time set by health.steady in service.yaml.
func WasSteady(s Status) bool { return s.WasSteady }

// WorkersAre reports whether exactly the workers of instance i are running, and each satisfies the given condition.
func (s *Set) WorkersAre(i *wire.Instance, ok Condition) bool {
	for _, w := range s.workers {
		if w.ID != i.ID || !ok(w.Status()) {
			return false
		}
	}
	return len(s.workers) == len(workerNames(i)) && s.stoppingWorkers == 0
}

// HealthyKeys returns the keys of the units whose processes pass their probes.
func (s *Set) HealthyKeys() (keys []string) {
	for _, units := range []map[string]*Unit{s.units, s.workers} {
		for _, u := range units {
			if u.status.Healthy {
				keys = append(keys, u.Key())
			}
		}
	}
	return keys
}

// ReportWorkers adds the health and restart counts of the workers to r. The last argument is the instance whose workers should be running.
func (s *Set) ReportWorkers(r *wire.Report, serving *Unit, target *wire.Instance) {
	healthy := map[string]int{}
	if serving.Status().Healthy {
		healthy[model.Web] = 1
	}
	countRestarts := func(u *Unit) {
		if n := u.Restarts(); n > 0 && u.processName() != "" {
			if r.ProcessRestarts == nil {
				r.ProcessRestarts = map[string]int{}
			}
			r.ProcessRestarts[u.processName()] = n
		}
	}
	countRestarts(serving)
	blocked, cutOff := serving.status.Blocked, serving.status.CutOff
	for _, name := range slices.Sorted(maps.Keys(s.workers)) {
		w := s.workers[name]
		if process, _, _ := strings.Cut(name, "."); w.Status().Healthy {
			healthy[process]++
		}
		if w.ID == serving.ID {
			countRestarts(w)
			r.Restarts += w.Restarts()
			r.Problem = cmp.Or(r.Problem, w.Problem())
			reportUnkept(r, w)
			if blocked == "" || w.status.CutOff && !cutOff {
				blocked, cutOff = w.status.Blocked, w.status.CutOff
			}
		}
	}
	if blocked != "" {
		r.Add(wire.Warning{Code: wire.WarnBlocked, Text: blocked, Uses: cutOff})
		if r.Problem != "" { // A process that crashes at once cannot test its connections, although a blocked one is the likely cause.
			failure, _, _ := strings.Cut(r.Problem, "; "+wire.Blocked)
			r.Problem = failure + "; " + blocked
		}
	}
	if target.ID == serving.ID {
		r.Healthy = r.Healthy && s.WorkersAre(target, IsHealthy)
		r.Switching = !s.WorkersAre(target, WasSteady)
	}
	var counts []string
	processes := target.Revision.Service.Processes
	for _, name := range slices.Sorted(maps.Keys(processes)) {
		if n := processes[name].Copies(); n > 0 {
			counts = append(counts, fmt.Sprintf("%s %d/%d", name, healthy[name], n))
		}
	}
	r.Processes = strings.Join(counts, ", ")
}

// reportUnkept adds a worker's warnings about files that end with its container, unless the report has them.
func reportUnkept(r *wire.Report, worker *Unit) {
	for _, w := range worker.status.Warnings {
		_, has := r.WarningOf(w.Code)
		if !has && (w.Code == wire.WarnUnkeptVolume || w.Code == wire.WarnUnkeptChanged) {
			r.Add(w)
		}
	}
}
