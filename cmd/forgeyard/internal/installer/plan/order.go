// This file orders environments by what they use, so that a database starts before its application and stops after it.

package plan

import (
	"cmp"
	"maps"
	"slices"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Turn is an environment's position in a start or stop order. Turns that do not depend on each other may run concurrently.
type Turn struct {
	Environment string
	After       []string // After lists the environments to wait for. All of them come earlier in the order, so there can be no deadlock.
}

// usedFirst puts each environment after those that it uses, such as its database.
func usedFirst(environments []service.Environment) (ordered []service.Environment) {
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
		if isInternal(waiting[name]) {
			return 0
		}
		return 1
	}
	add(slices.SortedFunc(maps.Keys(waiting), func(a, b string) int { return cmp.Or(rank(a)-rank(b), cmp.Compare(a, b)) }))
	return ordered
}

// isInternal reports whether an environment serves other environments, and no visitors.
func isInternal(e service.Environment) bool {
	return service.ListensPrivately(e.Settings.Listen) && len(e.Settings.Domains) == 0
}

func uses(e service.Environment, used string) bool {
	return slices.Contains(slices.Collect(maps.Values(e.Settings.Uses)), used)
}

// StopOrder returns the order in which to stop the environments. A dependency stops after the environments
// that use it. An internal environment, such as a database, also waits for every public environment that
// is listed before it. This protects applications that connect by address without declaring `uses`.
func StopOrder(environments []service.Environment) (turns []Turn) {
	ordered := usedFirst(environments)
	slices.Reverse(ordered)
	for i, e := range ordered {
		turn := Turn{Environment: e.Name}
		for _, earlier := range ordered[:i] {
			if uses(earlier, e.Name) || isInternal(e) && !isInternal(earlier) {
				turn.After = append(turn.After, earlier.Name)
			}
		}
		turns = append(turns, turn)
	}
	return turns
}
