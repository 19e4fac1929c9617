// This file tells the operator who may visit each site after a restore.

package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// reportsWithin is how long a restore waits for the connected hosts to report their access rules.
const reportsWithin = 15 * time.Second

var errNotReported = errors.New("a connected host has not reported its access rules")

// awaitReports waits for the hosts' first status reports, and returns the environments. The restored database has only the
// reports from the time of the snapshot.
func (r *running) awaitReports(ctx context.Context) ([]service.Environment, error) {
	var list service.EnvironmentList
	err := envops.Until(ctx, reportsWithin, installer.PollEvery, func() (final bool, err error) {
		list, err = installer.Call(ctx, r.fleet, r.fleet.Folder.Hosts, installer.API.Environments)
		for _, e := range list.Environments {
			if e.AwaitsDatabase { // Its new hosts get no rules yet.
				continue
			}
			if slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.Present && slices.Contains(e.AwaitingRules, h.Name) }) {
				return false, errNotReported
			}
		}
		return false, err
	})
	if err != nil && !errors.Is(err, errNotReported) {
		return nil, err
	}
	return list.Environments, nil
}

// ruleNotes returns notes that tell the operator which access and maintenance rules apply after a fleet restore. Surviving hosts may have kept
// newer rules, whereas new hosts get those from the backup. The argument `last` is nil unless a planned move to another server had begun.
func ruleNotes(environments []service.Environment, last *setup.LastBackup) (notes []string) {
	var open, private []string
	for _, e := range environments {
		kept := map[service.Rule]bool{}
		for _, k := range e.KeptRules {
			state, fix := k.Explain(e.Name)
			notes, kept[k.Rule] = append(notes, fmt.Sprintf("%s: %s; %s", e.Name, state, fix)), true
		}
		closedByMove := last != nil && revive.IsClosedBy(*last, e)
		if e.Maintenance != nil && !kept[service.MaintenanceRule] && !closedByMove {
			notes = append(notes, fmt.Sprintf("%s is in maintenance, as it was at the snapshot; to end that: forgeyard env maintenance off %[1]s", e.Name))
		}
		switch s := e.Settings; {
		case s.Access != nil:
			private = append(private, e.Name)
		case len(s.Domains) > 0 || s.Listen != "" && !service.ListensPrivately(s.Listen):
			open = append(open, e.Name)
		}
	}
	if last != nil && last.Complete { // The restore is from the final backup of a planned move. No access rule can have changed after that backup.
		return notes
	}
	if len(open) > 0 {
		notes = append(notes, "a new or replaced host lets everybody visit "+strings.Join(open, ", ")+
			", as at the snapshot; if a site has become private since, apply its file again: forgeyard env set FILE")
	}
	if len(private) > 0 {
		notes = append(notes, "a new or replaced host has the snapshot's access rule and password for "+strings.Join(private, ", ")+
			"; repeat any later change of those")
	}
	return notes
}
