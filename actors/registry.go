// This file contains the registry of running actors, loops and workers. The middleware and the mailboxes update it, and
// Tree reads it.

package actors

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// A path is the stable name of an actor, loop or worker. It omits the two top supervisors, "root" and "coordination",
// so a role instance has a path such as roles/SchedulerLeader/17.
const (
	pathRoot         = "root"
	pathCoordination = "coordination"
	pathWatcher      = "watcher"
	pathLeader       = "leader"
	pathReconciler   = "reconciler"
)

func rolePath(r fsm.Role) string { return "roles/" + r.String() }

func instancePath(r fsm.Role, e fsm.Epoch) string { return fmt.Sprintf("%s/%d", rolePath(r), e) }

// processID returns the protoactor id for a path.
func processID(path string) string {
	switch path {
	case pathRoot:
		return pathRoot
	case pathCoordination:
		return pathRoot + "/" + pathCoordination
	}
	return pathRoot + "/" + pathCoordination + "/" + path
}

// maxFailure is the maximum length, in bytes, of the text that is kept of a failure.
const maxFailure = 256

// record is the registry's data about one actor, loop or worker. The fields before the atomic ones do not change once
// it is running.
type record struct {
	path   string
	parent string
	kind   model.ActorKind
	key    string // identifies a worker's work item; empty for other kinds
	role   fsm.Role
	epoch  fsm.Epoch
	guard  func() cluster.GuardState // returns the state of the role's guard; nil for anything that runs without one
	bound  int                       // the maximum number of queued System.Do calls; 0 refuses them all

	labels        context.Context // the pprof labels for the goroutines that handle an actor's messages
	crashRequests chan error      // receives requests to crash this loop; nil for actors and workers
	retained      Retained        // the value that a loop keeps across its restarts (see Entry.Retain); used only by the loop's goroutine

	onStopping func() // called before the actor handles Stopping or Restarting, even if that panics
	onStopped  func() // called after the actor's last message

	ticking  atomic.Bool  // whether a tick is queued, in which case further ticks are dropped
	crash    atomic.Int32 // how many of the next messages must cause a panic; see System.Crash
	done     atomic.Bool  // whether Stopped has been handled
	queued   atomic.Int64
	messages atomic.Uint64

	mu        sync.Mutex
	waiting   []time.Time // when each queued message, and the one being handled, was posted
	leaving   bool        // whether the actor has received a Stopping or Restarting message
	started   time.Time
	restarts  int
	failure   string
	scan      model.ActorScan
	streak    streak
	progress  progress
	paused    bool   // whether a loop or worker has failed and not been restarted yet
	interrupt func() // cancels the context of a running worker
}

// failed records a failure. If restarted is true, it also counts a restart.
func (r *record) failed(reason any, restarted bool) {
	text := strings.ToValidUTF8(fmt.Sprint(reason), "?")
	if len(text) > maxFailure {
		text = strings.ToValidUTF8(text[:maxFailure], "") + "…"
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failure = text
	if restarted {
		r.restarts++
	}
}

// beginRun and endRun are called before and after each call of a loop's or a worker's function.
func (r *record) beginRun(now time.Time, interrupt func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.started, r.paused, r.interrupt = now, false, interrupt
}

func (r *record) endRun(failed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.paused, r.interrupt, r.progress = failed, nil, progress{}
}

// successor returns the record for the next spawn of the same actor. For a service, the history of failures is copied
// to the new record.
func (r *record) successor() *record {
	next := &record{path: r.path, parent: r.parent, kind: r.kind, role: r.role}
	if r.kind == model.KindService {
		r.mu.Lock()
		defer r.mu.Unlock()
		next.restarts, next.failure, next.streak = r.restarts, r.failure, r.streak
	}
	return next
}

func (r *record) scanned(at time.Time, result string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scan = model.ActorScan{At: at, Result: result}
}

func (r *record) isLeaving() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leaving
}

// registry holds the records of everything that is running, by path.
type registry struct {
	mu      sync.Mutex
	entries map[string]*record
}

func (g *registry) add(r *record, now time.Time) {
	r.mu.Lock()
	r.started = now
	r.mu.Unlock()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.entries == nil {
		g.entries = map[string]*record{}
	}
	g.entries[r.path] = r
}

// remove deletes a record. It has no effect if a newer record has taken the same path.
func (g *registry) remove(r *record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.entries[r.path] == r {
		delete(g.entries, r.path)
	}
}

func (g *registry) get(path string) (*record, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, ok := g.entries[path]
	return r, ok
}

func (g *registry) all() []*record {
	g.mu.Lock()
	defer g.mu.Unlock()
	all := make([]*record, 0, len(g.entries))
	for _, r := range g.entries {
		all = append(all, r)
	}
	return all
}

// ofInstance returns the records that belong to one epoch of a role.
func (g *registry) ofInstance(role fsm.Role, epoch fsm.Epoch) (found []*record) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, r := range g.entries {
		if r.role == role && r.epoch == epoch {
			found = append(found, r)
		}
	}
	return found
}

func (g *registry) paths() []string {
	var paths []string
	for _, r := range g.all() {
		paths = append(paths, r.path)
	}
	slices.Sort(paths)
	return paths
}
