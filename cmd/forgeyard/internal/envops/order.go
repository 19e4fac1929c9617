// This file orders environments by what they use, so that a database starts before its application and stops after it.

package envops

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Turn is an environment's position in a start or stop order. Turns that do not depend on each other may run concurrently.
type Turn struct {
	Environment string
	After       []string // After lists the environments to wait for. All of them come earlier in the order, so there can be no deadlock.
}

// UsedFirst puts each environment after those that it uses, such as its database.
func UsedFirst(environments []service.Environment) (ordered []service.Environment) {
	waiting := map[string]service.Environment{}
	for _, e := range environments {
		waiting[e.Name] = e
	}
	var add func(names []string)
	add = func(names []string) {
		for _, name := range names {
			if e, found := waiting[name]; found {
				delete(waiting, name)
				add(slices.Sorted(maps.Values(e.Settings.Uses)))
				ordered = append(ordered, e)
			}
		}
	}
	rank := func(name string) int {
		if IsInternal(waiting[name]) {
			return 0
		}
		return 1
	}
	add(slices.SortedFunc(maps.Keys(waiting), func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) }))
	return ordered
}

// IsInternal reports whether an environment serves other environments, and no visitors.
func IsInternal(e service.Environment) bool {
	return service.ListensPrivately(e.Settings.Listen) && len(e.Settings.Domains) == 0
}

// Uses reports whether e names another environment under uses.
func Uses(e service.Environment, used string) bool {
	return slices.Contains(slices.Collect(maps.Values(e.Settings.Uses)), used)
}

// StopOrder returns the order in which to stop the environments. A dependency stops after the environments
// that use it. An internal environment, such as a database, also waits for every public environment that
// is listed before it. This protects applications that connect by address without declaring `uses`.
func StopOrder(environments []service.Environment) (turns []Turn) {
	ordered := UsedFirst(environments)
	slices.Reverse(ordered)
	for i, e := range ordered {
		turn := Turn{Environment: e.Name}
		for _, earlier := range ordered[:i] {
			if Uses(earlier, e.Name) || IsInternal(e) && !IsInternal(earlier) {
				turn.After = append(turn.After, earlier.Name)
			}
		}
		turns = append(turns, turn)
	}
	return turns
}

// Independent returns one Turn per environment. They have no dependencies, so all of them may run concurrently.
func Independent(names []string) (turns []Turn) {
	for _, name := range names {
		turns = append(turns, Turn{Environment: name})
	}
	return turns
}

// parallelTurns limits how many environments a command changes at a time.
const parallelTurns = 4

// InTurns calls do(i) for each environment in `turns`, in dependency order. A call starts once the calls for that environment's
// dependencies have succeeded, so a failure blocks only dependent environments. The returned error describes all failures.
func InTurns(ctx context.Context, turns []Turn, do func(i int) error) error {
	errs, ended, slots := make([]error, len(turns)), make([]chan struct{}, len(turns)), make(chan struct{}, parallelTurns)
	var running sync.WaitGroup
	for i, turn := range turns {
		ended[i] = make(chan struct{})
		running.Go(func() {
			defer close(ended[i])
			for j, earlier := range turns[:i] {
				if !slices.Contains(turn.After, earlier.Environment) {
					continue
				}
				if <-ended[j]; errs[j] != nil {
					errs[i] = errors.New("skipped, because it depends on " + earlier.Environment)
					return
				}
			}
			slots <- struct{}{}
			defer func() { <-slots }()
			errs[i] = do(i)
		})
	}
	running.Wait()
	var failures []string
	for i, err := range errs {
		if err != nil {
			failures = append(failures, turns[i].Environment+": "+Explain(err))
		}
	}
	if ctx.Err() != nil || failures == nil {
		return ctx.Err()
	}
	return errors.New(strings.Join(failures, "; "))
}
