// What a restore has not brought back.

package installer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Restored is the outcome of a restore.
type Restored struct {
	Snapshot model.FleetSnapshot `json:"snapshot"`
	Finished bool                `json:"finished"` // false: the daemons run, but a later step has failed
	Commands []string            `json:"commands"` // that bring back the data of lost homes, in order
	Notes    []string            `json:"notes,omitempty"`
}

func (r *Restore) listLosses(ctx context.Context, outcome *Restored) error {
	switch lost, err := callPatiently(ctx, r.in, r.in.Folder.Hosts, API.LostReleases); {
	case err != nil:
		outcome.Notes = append(outcome.Notes, fmt.Sprintf("the files of releases cannot be looked for (%v); see: forgeyard cluster doctor", err))
	case lost.Count > 0:
		outcome.Notes = append(outcome.Notes,
			fmt.Sprintf("releases whose files have gone from the artifact store: %d (%s); ship them again", lost.Count, strings.Join(lost.Newest, ", ")))
	}
	list, err := call(ctx, r.in, r.in.Folder.Hosts, API.Environments)
	successors := map[string]string{}
	for _, host := range r.progress.Empty {
		successors[setup.Label(host)] = setup.Label(host)
	}
	for host, name := range r.progress.Replaced {
		successors[setup.Label(host)] = cmp.Or(setup.Label(name), "HOST")
	}
	outcome.addHomes(list.Environments, successors)
	return err
}

// addHomes says how each lost home gets its data back. successors has the host that takes the place of each lost one.
func (o *Restored) addHomes(environments []service.Environment, successors map[string]string) {
	o.Commands = []string{}
	for _, e := range usedFirst(environments) {
		if e.Data == nil || e.Data.Home == "" {
			continue
		}
		restore, next := "forgeyard env restore "+e.Name, successors[e.Data.Home]
		present := slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.Name == e.Data.Home && h.Present })
		troubled := slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.Name == e.Data.Home && h.Problem != "" })
		switch {
		case next == "" && present && troubled:
			o.Notes = append(o.Notes, fmt.Sprintf("the home of %s reports a problem; see: forgeyard env status %[1]s", e.Name))
		case next == "" && present:
		case next == "":
			o.Notes = append(o.Notes, fmt.Sprintf("the home of %s, %s, is absent; if it is lost: %s --to HOST", e.Name, e.Data.Home, restore))
		case e.Settings.Backup == nil:
			o.Notes = append(o.Notes, fmt.Sprintf("%s had no backup, so its volumes are lost; see: forgeyard env status %[1]s", e.Name))
		case next == e.Data.Home:
			o.Commands = append(o.Commands, restore)
		default:
			o.Commands = append(o.Commands, restore+" --to "+next)
		}
	}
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
	add(slices.Sorted(maps.Keys(waiting)))
	return ordered
}
