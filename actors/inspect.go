// This file reports the state of the running actors and loops, and serves it at GET /v1/cluster/actors.

package actors

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/obs"
	"github.com/forgeyard/forgeyard/fsm"
)

// Tree returns every running actor, loop and worker, with parents before their children. It only reads counters and
// sends no messages, so a stuck actor cannot delay it.
func (s *System) Tree() []model.ActorInfo {
	now := s.cfg.Now()
	records := s.rows()
	slices.SortFunc(records, func(a, b *record) int {
		return cmp.Or(cmp.Compare(kindRank(a.kind), kindRank(b.kind)), cmp.Compare(a.path, b.path))
	})
	infos := make([]model.ActorInfo, len(records))
	for i, r := range records {
		infos[i] = r.info(now)
	}
	return infos
}

// rows returns the status records for System.Tree. They cover running actors, services that are
// waiting to restart, and failed background work. A worker is omitted if its parent has stopped.
func (s *System) rows() []*record {
	records := s.registry.all()
	if _, running := s.registry.get(pathCoordination); running && s.cfg.Background != nil {
		records = append(records, s.cfg.Background.failedRows()...)
	}
	present := map[string]bool{}
	for _, r := range records {
		present[r.path] = true
	}
	for _, service := range s.services {
		if r := service.latest.Load(); r != nil && !present[r.path] && present[pathCoordination] && !s.stopping.Load() {
			records, present[r.path] = append(records, r), true
		}
	}
	return slices.DeleteFunc(records, func(r *record) bool { return r.kind == model.KindWorker && !present[r.parent] })
}

// RoleFailure explains in one line why a role on this node is not making progress, or returns "" if nothing is wrong. It reports a loop that
// has failed five times in a row, and any loop or worker that is stalled or marked KeepsFailing. Like Tree, it sends no messages to actors.
func (s *System) RoleFailure(role fsm.Role, epoch fsm.Epoch) string {
	var failures []string
	now := s.cfg.Now()
	for _, r := range s.registry.ofInstance(role, epoch) {
		name := func() string { return string(r.kind) + " " + strings.TrimPrefix(r.path, instancePath(role, epoch)+"/") }
		switch info := r.info(now); {
		case info.StalledFor > 0:
			failures = append(failures, fmt.Sprintf("%s has made no progress for %s", name(), info.StalledFor.Round(time.Second)))
		case info.KeepsFailing, r.kind == model.KindLoop && info.Failures >= failingCount:
			failures = append(failures, fmt.Sprintf("%s has failed %d times in a row: %s", name(), info.Failures, info.LastFailure))
		}
	}
	if len(failures) == 0 {
		return ""
	}
	// Return the message that sorts first, so that a failing loop is reported in preference to a failing worker.
	return fsm.Clip(slices.Min(failures), 2*maxFailure)
}

// kindRank returns a sort key that puts the root and the "coordination" supervisor first. Sorting by path would not,
// because their children's paths do not begin with their names.
func kindRank(k model.ActorKind) int {
	switch k {
	case model.KindRoot:
		return 0
	case model.KindCoordination:
		return 1
	}
	return 2
}

func (r *record) info(now time.Time) model.ActorInfo {
	info := model.ActorInfo{
		Path: r.path, Parent: r.parent, Kind: r.kind, State: "running", Role: r.role, Epoch: r.epoch, Key: r.key,
		MailboxDepth: r.queued.Load(), Messages: r.messages.Load(),
	}
	if r.guard != nil {
		info.GuardState = r.guard()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	info.StalledFor = r.progress.stalledFor(now)
	switch {
	case info.StalledFor > 0:
		info.State = "stalled"
	case r.paused, r.kind == model.KindService && r.done.Load():
		info.State = "waiting"
	case r.leaving:
		info.State = "stopping"
	}
	streak := r.currentStreak(now)
	info.Failures, info.KeepsFailing = streak.failures, streak.keepsFailing()
	if len(r.waiting) > 0 {
		info.OldestMessageAge = now.Sub(r.waiting[0])
	}
	info.Restarts, info.LastFailure, info.StartedAt, info.LastScan = r.restarts, r.failure, r.started, r.scan
	return info
}

// depthOf returns how many levels an actor, loop or worker is below the root supervisor. The query parameter "depth"
// filters by it.
func depthOf(i model.ActorInfo) int {
	switch i.Kind {
	case model.KindRoot:
		return 0
	case model.KindCoordination:
		return 1
	case model.KindRole, model.KindLeader:
		return 3
	case model.KindLoop:
		return 4
	case model.KindWorker:
		if i.Role == 0 { // The worker's parent is a daemon-wide service, not a role.
			return 3
		}
		return 5
	}
	return 2
}

// These describe the query parameters for the API reference.
var (
	depthParameter     = access.Query[int]("depth", "How many levels to show.")
	actorPathParameter = access.Query[string]("path", "Only this actor and those below it.")
)

// Routes returns the route GET /v1/cluster/actors. The query depth=N omits actors, loops and workers that are more than
// N levels below the root, and path=P selects only P and its descendants.
func Routes(s *System) []access.Route {
	return []access.Route{{
		Doc: &access.Doc{
			Summary: "This daemon's actor tree", Response: access.JSONOf[model.Forest](),
			Parameters: []access.Parameter{depthParameter, actorPathParameter},
		},
		Method: http.MethodGet, Pattern: "/v1/cluster/actors", Permission: access.ClusterRead,
		Handler: http.HandlerFunc(s.serveActors),
	}}
}

func (s *System) serveActors(w http.ResponseWriter, r *http.Request) {
	deepest := -1
	if q := r.URL.Query().Get("depth"); q != "" {
		n, err := strconv.Atoi(q)
		if err != nil || n < 0 {
			access.WriteError(w, access.ErrBadRequest.Because("depth %q is not a number of levels", q))
			return
		}
		deepest = n
	}
	under := r.URL.Query().Get("path")
	infos := slices.DeleteFunc(s.Tree(), func(i model.ActorInfo) bool {
		outside := under != "" && i.Path != under && !strings.HasPrefix(i.Path, under+"/")
		return outside || (deepest >= 0 && depthOf(i) > deepest)
	})
	access.WriteJSON(w, http.StatusOK, model.Forest{
		APIVersion: "forgeyard.dev/v1", Kind: "ActorTree", ObservedAt: s.cfg.Now(),
		Node: s.self.Node, NodeName: s.name(), Incarnation: s.self.Incarnation,
		Actors: infos, DeadLetters: s.DeadLetters(), Unhandled: s.Unhandled(),
	})
}

// name returns this node's name from the committed view. If it has none there, it returns the configured name or the
// node's id.
func (s *System) name() string {
	m, _ := s.cfg.Backend.View().Member(s.self.Node)
	return cmp.Or(m.Name, s.self.Name, s.self.Node.String())
}

// Collector returns the actors' metrics. Register it once per process.
func (s *System) Collector() prometheus.Collector {
	return obs.NewActors(func() []obs.ActorSample {
		var samples []obs.ActorSample
		for _, i := range s.Tree() {
			sample := obs.ActorSample{Depth: i.MailboxDepth, Restarts: i.Restarts}
			if i.KeepsFailing || i.StalledFor > 0 {
				sample.Failing = 1
			}
			if i.Role != 0 {
				sample.Role = i.Role.String()
			}
			samples = append(samples, sample)
		}
		return samples
	})
}
