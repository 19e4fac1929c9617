// The workers of a service with named processes. They change together, and only after all that they replace have ended.

package keeper

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// crew is the workers of one instance. That instance's own unit runs web, or nothing, and answers for their faults.
type crew struct {
	of       string           // the instance
	units    map[string]*unit // by name, such as worker.2
	retiring int
}

// workersOf returns the process of each worker that an instance has on this host, by the worker's name.
func workersOf(i *wire.Instance) map[string]string {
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

// crewTarget returns the instance whose workers are to run, or nil. The old workers go on until a candidate's web is
// healthy, so a web that cannot start costs them no gap.
func (e *environment) crewTarget() *wire.Instance {
	if c := e.applying(); c != nil && (e.crew.of == c.ID || e.units[c.ID] != nil && e.units[c.ID].isHealthy()) {
		return c
	}
	if c := e.convergence; c != nil && c.finalize && e.crew.of == c.decision.Instance.ID {
		return c.decision.Instance
	}
	return e.target()
}

func (e *environment) arrangeCrew(target *wire.Instance) {
	wanted, id := workersOf(target), ""
	if target != nil {
		id = target.ID
	}
	if e.crew.of != id {
		if len(wanted)+len(e.crew.units) > 0 && target != nil && target == e.applying() {
			e.Rollout.Switched = true
		}
		e.crew.of, e.changed = id, true
	}
	for name, w := range e.crew.units {
		if w.ID != id || wanted[name] == "" {
			delete(e.crew.units, name)
			e.retiring++
			e.crew.retiring++
			w.retire()
		}
	}
	for name, process := range wanted {
		if e.crew.units[name] == nil && e.crew.retiring == 0 && (e.retiring == 0 || e.overlaps(target)) {
			e.startWorker(*target, process, name)
		}
	}
}

// startWorker gives the worker a revision that has its process alone.
func (e *environment) startWorker(i wire.Instance, process, name string) {
	s := &i.Revision.Service
	p := s.Processes[process]
	s.Run, s.Health, s.Port, s.Processes = p.Run, p.Health, p.Port, map[string]model.Process{process: p}
	ctx, cancel := context.WithCancel(context.Background())
	w := &unit{Instance: i, e: e, worker: name, retire: cancel, hurry: make(chan struct{}, 1)}
	if e.crew.units == nil {
		e.crew.units = map[string]*unit{}
	}
	e.crew.units[name], e.changed = w, true
	e.work.Go(func() {
		w.keep(ctx)
		e.post(func() { e.retiring--; e.crew.retiring-- })
	})
}

// crewIs reports whether exactly an instance's workers run, and all of them meet a condition.
func (e *environment) crewIs(i *wire.Instance, ok func(*unit) bool) bool {
	for _, w := range e.crew.units {
		if w.ID != i.ID || !ok(w) {
			return false
		}
	}
	return len(e.crew.units) == len(workersOf(i)) && e.crew.retiring == 0
}

func wasSteady(u *unit) bool { return u.wasSteady }

// processName names the unit's process in the output; "" for a service that has only one.
func (u *unit) processName() string {
	if len(u.Revision.Service.Processes) == 0 {
		return ""
	}
	return cmp.Or(u.worker, model.Web)
}

// idle reports whether the unit stands for an instance that has only workers on this host.
func (u *unit) idle() bool {
	return u.worker == "" && len(u.Revision.Service.Processes) > 0 && !u.Revision.Service.HasWeb()
}

// passOnFault makes a worker's fault one of its instance, so that the rollout and the watch judge all processes as one.
func (u *unit) passOnFault() {
	if owner := u.e.units[u.ID]; owner != nil && u.e.crew.units[u.worker] == u {
		owner.faults++
		owner.problem, owner.blamed = u.problem, u
	}
}

// lastLines returns the output of the process that failed last.
func (u *unit) lastLines() []string { return cmp.Or(u.blamed, u).tail.Lines() }

// takePlacement follows a change of the host's labels, which gives the instance that it serves other processes.
func (e *environment) takePlacement(live *wire.Instance) {
	if live == nil || e.Base == nil || live.ID != e.Base.ID || reflect.DeepEqual(live.Revision.Service.Processes, e.Base.Revision.Service.Processes) {
		return
	}
	e.Base = live
	if u := e.units[live.ID]; u != nil && u.Revision.Service.HasWeb() != live.Revision.Service.HasWeb() {
		others := map[string]*wire.Instance{}
		for id, other := range e.units {
			if other != u {
				others[id] = &other.Instance
			}
		}
		if e.front == u {
			e.front = nil
		}
		e.retireAllBut(others)
	}
}

// reportCrew adds the workers to a report about the unit that serves.
func (e *environment) reportCrew(r *wire.Report) {
	serving := e.crewTarget()
	if e.front == nil || serving == nil {
		return
	}
	healthy := map[string]int{}
	if e.front.isHealthy() {
		healthy[model.Web] = 1
	}
	for _, name := range slices.Sorted(maps.Keys(e.crew.units)) {
		w := e.crew.units[name]
		if process, _, _ := strings.Cut(name, "."); w.isHealthy() {
			healthy[process]++
		}
		if w.ID == e.front.ID {
			r.Restarts += w.recentRestarts()
			r.Problem = cmp.Or(r.Problem, w.describeProblem())
		}
	}
	if serving.ID == e.front.ID {
		r.Healthy = r.Healthy && e.crewIs(serving, (*unit).isHealthy)
		r.Switching = !e.crewIs(serving, wasSteady)
	}
	var counts []string
	processes := serving.Revision.Service.Processes
	for _, name := range slices.Sorted(maps.Keys(processes)) {
		if n := processes[name].Copies(); n > 0 {
			counts = append(counts, fmt.Sprintf("%s %d/%d", name, healthy[name], n))
		}
	}
	r.Processes = strings.Join(counts, ", ")
}
