// The leadership watcher: it turns what the committed views want into spawn and poison messages.

package actors

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/fsm"
)

// spawn and poison are what the watcher tells a role supervisor. They name the
// epoch for the log; the supervisor asks the service again what is wanted, so a
// doubled, late or reordered message does no harm.
type (
	spawn  struct{ epoch fsm.Epoch }
	poison struct{ epoch fsm.Epoch }
)

// watcher compares, on each tick, the desired instance of each role with the one it last requested. It
// ticks on each notification and at least every Config.Reload, so a lost notification only delays it.
// After a restart it sends every request again.
type watcher struct {
	sys      *System
	rec      *record
	requests map[fsm.Role]request
}

func (w *watcher) Receive(c actor.Context) {
	switch m := c.Message().(type) {
	case *actor.Started:
		w.requests = map[fsm.Role]request{}
		w.reconcile()
	case *tick:
		w.reconcile()
	default:
		w.sys.ignored(w.rec, m)
	}
}

func (w *watcher) reconcile() {
	for _, rs := range w.sys.roles {
		role := rs.spec.Role
		next, messages := w.requests[role].next(rs.wanted(w.sys.cfg.Trees))
		w.requests[role] = next
		for _, m := range messages {
			w.sys.send(rolePath(role), m)
		}
	}
}

// request is what the watcher last asked of one role supervisor.
type request struct {
	live    fsm.Epoch // the tree it asked for; 0: none
	highest fsm.Epoch // the highest epoch it ever asked for
}

// next is the whole policy of the watcher, a pure function:
//
//	wanted             → messages
//	what was asked for → none
//	0                  → poison the tree asked for
//	a higher epoch     → poison the tree asked for, if any; spawn
//	any other epoch    → none: epochs only rise, so the view is an older one
func (t request) next(want fsm.Epoch) (request, []any) {
	if want == t.live || (want != 0 && want <= t.highest) {
		return t, nil
	}
	var messages []any
	if t.live != 0 {
		messages = append(messages, &poison{t.live})
	}
	if want != 0 {
		messages = append(messages, &spawn{want})
	}
	return request{live: want, highest: max(t.highest, want)}, messages
}
