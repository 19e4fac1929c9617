// This file finds out which of an environment's dependencies (`uses`) are down, so that its status and the reason of
// a failed rollout can mention them.

package record

import (
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// failing returns the rollout whose failure is about to be recorded, or nil.
func (e *Environment) failing() *Rollout {
	switch {
	case slices.ContainsFunc(e.Waiting, func(r Rollout) bool { return r.RequestedBy == ByWatch }):
		return e.Live
	case e.Running != nil && e.Running.Progress.Phase == model.Revert:
		return e.Running
	}
	return nil
}

// readUsedStates loads the state of the environments that a failing rollout depends on.
// It runs no query unless a rollout with `uses` is being reverted or has failed its watch period.
func (s *Snapshot) readUsedStates(batch func(func(*pgx.Batch)) error) error {
	s.UsedStates = map[string]*Environment{}
	for _, e := range s.Environments {
		if r := e.failing(); r != nil {
			if err := s.readUsedBy(batch, r); err != nil {
				return err
			}
		}
	}
	return nil
}

// readUsedBy adds the environments that a rollout depends on to UsedStates.
func (s *Snapshot) readUsedBy(batch func(func(*pgx.Batch)) error, r *Rollout) error {
	for _, name := range r.Revision.Uses {
		other, err := readEnvironments(batch, name)
		if err != nil {
			return err
		}
		if len(other.Environments) > 0 {
			s.UsedStates[name] = other.Environments[0]
		}
	}
	return nil
}

// ReadLiveOutages describes the dependencies of an environment's live version that are down, with one sentence each.
// It returns none while the presence of a host is unknown.
func (s *Snapshot) ReadLiveOutages(batch func(func(*pgx.Batch)) error, e *Environment) ([]string, error) {
	if !e.Serves() || slices.ContainsFunc(s.Hosts, func(h model.Host) bool { return h.Unknown }) {
		return nil, nil
	}
	if err := s.readUsedBy(batch, e.Live); err != nil {
		return nil, err
	}
	clients, _ := s.Place(e, e.Live.Selector)
	return s.outagesOf(e.Live, clients), nil
}

// UsedOutages describes the dependencies of a failed rollout that are down, with one clause per environment.
// Each clause begins with a semicolon, so the result can be appended to the rollout's failure reason.
func (s Snapshot) UsedOutages(r *Rollout) (clauses string) {
	for _, outage := range s.outagesOf(r, r.Progress.Hosts) {
		clauses += "; " + outage
	}
	return clauses
}

func (s Snapshot) outagesOf(r *Rollout, clients []string) (outages []string) {
	for _, name := range slices.Compact(slices.Sorted(maps.Values(r.Revision.Uses))) {
		if used := s.UsedStates[name]; used != nil && name != r.Environment {
			if state := s.outageOf(used, clients); state != "" {
				outage := fmt.Sprintf("it uses %s, which %s; see: forgeyard env status %[1]s", name, state)
				outages = append(outages, outage)
			}
		}
	}
	return outages
}

// outageOf explains why the environment "used" is unavailable to the hosts in clients. It returns "" if the environment is
// available. The text never quotes a host's report, because the user may lack permission to see that environment's output.
func (s Snapshot) outageOf(used *Environment, clients []string) string {
	switch {
	case used.Deleted:
		return "was deleted"
	case used.Running != nil && used.Running.Restore != nil:
		return "is being restored or moved"
	case used.IsExternal(): // Its clients reach the server without it.
		return ""
	case used.Served == nil:
		return "has never been deployed"
	case !used.Serves():
		return "is stopped"
	case used.Reports[used.Home.Host].Refusal != "":
		return "waits for a restore, because its data on " + used.Home.Host + " is missing or in doubt"
	}
	present, absent := s.Place(used, used.Live.Selector)
	if copies := len(present) + len(absent); copies == 0 && used.HasHome() {
		return "waits for a restore, because its home " + used.Home.Host + " is gone or lacks its labels"
	} else if copies == 0 {
		return "has no host"
	} else if copies > 1 { // The used service runs on several hosts, and each client connects only to the one on its own host.
		elsewhere := func(host string) bool { return !slices.Contains(clients, host) }
		present, absent = slices.DeleteFunc(present, elsewhere), slices.DeleteFunc(absent, elsewhere)
	}
	unhealthy := slices.DeleteFunc(present, func(host string) bool { return used.Reports[host].Healthy })
	switch {
	case len(absent) > 0:
		return "runs on an absent host: " + Names(absent)
	case len(unhealthy) > 0:
		return "is not healthy on " + Names(unhealthy)
	case used.Maintenance != nil:
		return "is in maintenance"
	}
	return ""
}
