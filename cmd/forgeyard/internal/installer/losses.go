// This file lists the data that a restore could not bring back.

package installer

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Restored is the outcome of a restore.
type Restored struct {
	Snapshot model.FleetSnapshot `json:"snapshot"`
	Finished bool                `json:"finished"` // Finished is false if the daemons run but a later step has failed.
	Commands []string            `json:"commands"` // Commands lists, in order, the commands that start lost homes again.
	Notes    []string            `json:"notes,omitempty"`
}

func (r *Restore) listLosses(ctx context.Context, outcome *Restored) error {
	switch lost, err := callWithoutTimeout(ctx, r.in, r.in.Folder.Hosts, API.LostReleases); {
	case err != nil:
		outcome.Notes = append(outcome.Notes, fmt.Sprintf("the files of releases cannot be looked for (%v); see: forgeyard cluster doctor", err))
	case lost.Count > 0:
		outcome.Notes = append(outcome.Notes,
			fmt.Sprintf("releases whose files have gone from the artifact store: %d (%s); ship them again", lost.Count, strings.Join(lost.Newest, ", ")))
	}
	list, err := call(ctx, r.in, r.in.Folder.Hosts, API.Environments)
	if err != nil {
		return err
	}
	hosts := plan.Hosts{Volumes: r.progress.Volumes, Successors: map[string]string{}}
	if hosts.Volumes == nil { // an earlier release has begun this restore
		hosts.Volumes = observer{r.in}.volumes(ctx, r.in.Folder.DeployHosts)
	}
	for _, host := range r.progress.Empty {
		hosts.Empty = append(hosts.Empty, r.in.label(host))
	}
	for host, successor := range r.progress.Replaced {
		hosts.Successors[setup.Label(r.formerName(host))] = r.in.label(successor)
	}
	commands, notes := plan.Losses(list.Environments, hosts)
	outcome.Commands = commands
	outcome.Notes = append(outcome.Notes, notes...)
	rules, err := r.describeRules(ctx)
	outcome.Notes = append(outcome.Notes, rules...)
	return err
}

// formerName returns the name under which the fleet knows a replaced machine.
func (r *Restore) formerName(host string) string { return cmp.Or(r.progress.Names[host], host) }
