// This file reads what an undo depends on, and says how far the hosts are.

package undo

import (
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Facts holds the rows that an undo depends on.
type Facts struct {
	record.Snapshot // has the hosts and the time
	Application     *record.Environment
	Data            map[string]*record.Environment // the other environments that are restored, by name
	Others          []*record.Environment          // the other applications on that data
	Rollouts        map[string]record.Rollout      // the undo's rollouts, by id
}

func rolloutsOf(p *model.UndoProgress) []string {
	ids := append(slices.Sorted(maps.Values(p.Restores)), p.Check, p.Stop, p.Start)
	ids = append(ids, slices.Sorted(maps.Values(p.Checks))...)
	return slices.DeleteFunc(ids, func(id string) bool { return id == "" })
}

// Read reads the facts of an undo. It reads the rollouts first, so that an environment is never older than they are.
func Read(batch func(func(*pgx.Batch)) error, u *record.Undo) (Facts, error) {
	f := Facts{Data: map[string]*record.Environment{}, Rollouts: map[string]record.Rollout{}}
	var rollouts []record.Rollout
	err := batch(func(b *pgx.Batch) {
		query.Structs(b, &rollouts, record.RolloutsSQL+`WHERE r.id = ANY ($1)`, rolloutsOf(u.Progress))
	})
	if err != nil {
		return f, err
	}
	for _, r := range rollouts {
		f.Rollouts[r.ID] = r
	}
	others := slices.DeleteFunc(slices.Clone(u.Closes), func(name string) bool { return name == u.Environment })
	for _, name := range slices.Concat(others, slices.Sorted(maps.Keys(u.Progress.Restores)), []string{u.Environment}) {
		if f.Snapshot, err = record.Read(batch, name); err != nil {
			return f, err
		}
		if len(f.Environments) == 0 {
			return f, fmt.Errorf("the environment %s cannot be read: %v", name, f.Unreadable[name])
		}
		if slices.Contains(others, name) {
			f.Others = append(f.Others, f.Environments[0])
		} else {
			f.Data[name] = f.Environments[0]
		}
	}
	f.Application = f.Data[u.Environment]
	delete(f.Data, u.Environment)
	return f, nil
}

// rollout returns one of the undo's rollouts. One that was never stored counts as refused.
func (f Facts) rollout(id string) record.Rollout {
	if r, found := f.Rollouts[id]; found {
		return r
	}
	return record.Rollout{State: model.Refused, Progress: record.Progress{Reason: "the environment was deleted"}}
}

func hasFailed(r record.Rollout) bool {
	return r.State.Final() && r.State != model.Live || r.Progress.Phase == model.Revert || r.AbortedBy != ""
}

// unhealthy describes the first present host that does not serve an environment's live rollout, or returns "".
// The result gaveUp is true if that host has stopped trying.
func (f Facts) unhealthy(e *record.Environment) (what string, gaveUp bool) {
	present, _ := f.Place(e, e.Live.Selector)
	if len(present) == 0 {
		return "a host of " + e.Name + " to be present", false
	}
	for _, host := range present {
		r, order := e.Reports[host], e.Orders[host]
		if e.HasAdopted(r) && r.Healthy {
			continue
		}
		what = fmt.Sprintf("%s %s to become healthy on %s", e.Name, e.Live.Revision.Version, host)
		isFresh := order.Wanted.Live == e.LiveID && r.Stamp.Compare(order.Stamp) >= 0
		if isFresh && r.Problem != "" {
			what += ": " + r.Problem
		}
		return what, isFresh && r.GaveUp
	}
	return "", false
}

// activity describes what a restore or a check is doing before it is held.
func activity(r record.Rollout) string {
	switch {
	case r.State == model.Waiting && r.Progress.Reason != "":
		return fmt.Sprintf("%s to begin (%s)", r.Environment, r.Progress.Reason)
	case r.State == model.Waiting:
		return r.Environment + " to begin"
	case r.Progress.Reason != "":
		return fmt.Sprintf("%s (%s)", r.Environment, r.Progress.Reason)
	case r.Restore == nil:
		return fmt.Sprintf("the hosts of %s to get the version %s", r.Environment, r.Revision.Version)
	case r.Progress.Phase != model.Fetch:
		return r.Environment + " to check its snapshot and its disk"
	case r.Restore.LoadsAhead:
		return r.Environment + " to download its snapshot, and to load it beside the live server"
	}
	return r.Environment + " to download its snapshot"
}
