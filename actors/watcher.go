// This file contains the watcher, which tells the role supervisors when the committed view requires an instance to
// start or stop.

package actors

import (
	"github.com/asynkron/protoactor-go/actor"

	"github.com/forgeyard/forgeyard/fsm"
)

// spawn tells a role supervisor to start a role instance, and poison tells it to stop one. The epoch field is used only for logging:
// the supervisor always asks cluster.Service which epoch should run. Duplicated, late or reordered messages are therefore harmless.
type (
	spawn  struct{ epoch fsm.Epoch }
	poison struct{ epoch fsm.Epoch }
)

// watcher is the actor that asks for role instances to be started and stopped. For each role, it compares
// the instance that should run with the one that it last requested. It does so on every notification, and
// at least every Config.Reload in case a notification is lost. After a restart it repeats all requests.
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

// request records the epochs for which the watcher actor has asked one role's supervisor to run a role instance.
type request struct {
	live    fsm.Epoch // the epoch whose instance was requested, or 0 if none is
	highest fsm.Epoch // the highest epoch that was ever requested
}

// next returns the new request and the messages to send, given the wanted epoch. It is a pure function. A poison
// message stops an instance, and a spawn message starts one.
//
//	wanted epoch        messages
//	the requested one   none
//	0                   poison the requested instance
//	a higher one        poison the requested instance, if any, and spawn
//	any other           none, because epochs only rise and so the view must be outdated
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
