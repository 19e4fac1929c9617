// This file remembers the results of the latest actions, so that a confirmation which is sent twice acts once. If the
// second one reaches another daemon, the API recognizes its key, or finds that its goal is reached.

package console

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// mostActed is how many results a daemon remembers.
const mostActed = 1024

var errFormUsed = errMoved.Because("this form was confirmed before with other entries, so these were not sent").
	Hinted("confirm them below if you want them too")

// acted holds the actions that run or have succeeded.
type acted struct {
	mu   sync.Mutex
	acts []*act // oldest first
}

// act is one confirmation. It holds digests, because a form may be large, or have a secret.
type act struct {
	key, page, fields digest

	done   chan struct{} // closed once result and err are set
	result result
	err    error
}

type digest [sha256.Size]byte

func digestOf(parts ...string) digest { return sha256.Sum256(fmt.Appendf(nil, "%q", parts)) }

// once calls do, unless the caller has sent the same form before. It then waits for that call, and returns its result.
// A failure is forgotten, so that the form can be sent again.
func (a *acted) once(who access.Caller, name string, f form, do func() (result, error)) (result, error) {
	if f.key() == "" {
		return do()
	}
	mine := &act{
		key: digestOf(who.String(), name, f.key()), page: digestOf(who.String(), f.Get(pageField)),
		fields: digestOf(f.Encode()), done: make(chan struct{}),
	}
	if first := a.begin(mine); first != mine {
		<-first.done
		if first.fields != mine.fields && first.err == nil {
			return result{}, errFormUsed
		}
		return first.result, first.err
	}
	mine.err = errors.New("the action has panicked")
	defer a.finish(mine)
	mine.result, mine.err = do()
	return mine.result, mine.err
}

// begin adds an act, or returns the earlier one with its key.
func (a *acted) begin(mine *act) *act {
	a.mu.Lock()
	defer a.mu.Unlock()
	if i := slices.IndexFunc(a.acts, func(other *act) bool { return other.key == mine.key }); i >= 0 {
		return a.acts[i]
	}
	a.acts = append(a.acts[max(0, len(a.acts)-mostActed+1):], mine)
	return mine
}

func (a *acted) finish(mine *act) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if mine.err != nil {
		a.acts = slices.DeleteFunc(a.acts, func(other *act) bool { return other == mine })
	}
	close(mine.done)
}

// ofPage returns the result of a confirmation that was sent from the page with the given id.
func (a *acted) ofPage(who access.Caller, id string) (result, bool) {
	page := digestOf(who.String(), id)
	var found *act
	a.mu.Lock()
	if i := slices.IndexFunc(a.acts, func(other *act) bool { return other.page == page }); i >= 0 {
		found = a.acts[i]
	}
	a.mu.Unlock()
	if found == nil {
		return result{}, false
	}
	<-found.done
	return found.result, found.err == nil
}
