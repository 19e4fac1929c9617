// This file brings the environments back at the end of a restore, and lists what is left to do or lost.

package restore

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// Outcome is the outcome of a restore.
type Outcome struct {
	Snapshot model.FleetSnapshot `json:"snapshot"`
	Finished bool                `json:"finished"` // Finished is false if the restore has started the daemons, but then failed in a later step.
	Commands []string            `json:"commands"` // Commands lists, in order, the commands that bring the environments back.
	Notes    []string            `json:"notes,omitempty"`

	Moved   bool     `json:"moved,omitempty"`   // Moved is set if the snapshot is the last backup before a planned move.
	Revived []string `json:"revived,omitempty"` // Revived lists the environments that the restore has brought back.
	// Data describes, by environment, the snapshot that has been restored: its id, time and version.
	Data map[string]string `json:"data,omitempty"`
	// Missing lists the environments that a planned move has stopped, and that do not run again yet.
	Missing []string `json:"missing,omitempty"`
	// Domains lists the domain names of all sites and of the console. For a single-server fleet, it includes the server's own name.
	Domains []string `json:"domains,omitempty"`
	// Firewall lists the commands that add the rules which this server's ufw still lacks.
	Firewall []string `json:"firewall,omitempty"`

	listed   bool // listed is set by the last step. Until then there is nothing to report.
	failed   bool // failed is set once a step has failed.
	outdated bool // outdated is set if the old fleet may have run after the snapshot.
}

func (r *running) listLosses(ctx context.Context) error {
	outcome := r.outcome
	outcome.listed, outcome.Snapshot, outcome.Moved = true, r.progress.Snapshot, r.progress.Move != nil && r.progress.Move.Complete && !outcome.outdated
	if r.onThisServer {
		outcome.Firewall = r.fleet.Folder.MissingUfwRules(ctx)
	}
	switch lost, err := installer.CallWithoutTimeout(ctx, r.fleet, r.fleet.Folder.Hosts, installer.API.LostReleases); {
	case err != nil:
		outcome.Notes = append(outcome.Notes, fmt.Sprintf("cannot check whether the releases' files exist (%v); see: forgeyard cluster doctor", err))
	case lost.Count > 0:
		outcome.Notes = append(outcome.Notes,
			fmt.Sprintf("releases whose files have gone from the artifact store: %d (%s); ship them again", lost.Count, strings.Join(lost.Newest, ", ")))
	}
	list, err := r.awaitReports(ctx)
	if err != nil {
		return err
	}
	recovery := r.planRecovery(ctx, list)
	outcome.Commands = recovery.Commands()
	// Also suggest a new fleet backup, because the first one after the restore was taken while all environments were still stopped.
	if outcome.Moved && len(outcome.Commands) > 0 {
		outcome.Commands = append(outcome.Commands, "forgeyard fleet backup")
	}
	for _, note := range slices.Concat(recovery.Emptied, recovery.Notes) {
		if !slices.Contains(outcome.Notes, note) {
			outcome.Notes = append(outcome.Notes, note)
		}
	}
	outcome.Notes = append(outcome.Notes, ruleNotes(list, r.progress.Move)...)
	outcome.Domains, err = r.domains(list)
	return err
}

// domains returns the DNS names that must lead to the restored fleet.
func (r *running) domains(list []service.Environment) (domains []string, _ error) {
	for _, e := range list {
		domains = append(domains, e.Settings.Domains...)
	}
	settings, err := setup.Settings(r.fleet.Folder)
	names := []string{settings.Console.Name}
	if r.onThisServer {
		names = append(names, r.fleet.Folder.Hosts[0])
	}
	for _, name := range names {
		if name != "" && net.ParseIP(name) == nil && !slices.Contains(domains, name) {
			domains = append(domains, name)
		}
	}
	return domains, err
}

// planRecovery plans how to start the listed environments after a fleet restore. It inspects the hosts'
// volumes at this late point, so that a repeated restore notices all data written since the first attempt.
func (r *running) planRecovery(ctx context.Context, list []service.Environment) revive.Recovery {
	hosts := revive.Hosts{Volumes: r.progress.Volumes, VolumesNow: r.fleet.Volumes(ctx, r.fleet.Folder.DeployHosts), Successors: map[string]string{}}
	if hosts.Volumes == nil { // The restore was begun by a Forgeyard release before 0.8.0, which did not record the hosts' volumes.
		hosts.Volumes = hosts.VolumesNow
	}
	for _, host := range r.progress.Empty {
		hosts.Empty = append(hosts.Empty, r.fleet.HostName(host))
	}
	for host, successor := range r.progress.Replaced {
		if former, now := setup.Label(r.formerName(host)), r.fleet.HostName(successor); former != now {
			hosts.Successors[former] = now
		}
	}
	recovery := revive.Recover(list, hosts, *cmp.Or(r.progress.Move, new(setup.LastBackup)), r.progress.Revived)
	if r.progress.StartedOver && r.progress.Move != nil && r.progress.Move.Complete {
		recovery.PinSnapshots(list)
	}
	return recovery
}

// revive restores and starts the environments.
func (r *running) revive(ctx context.Context) error {
	began := time.Now()
	if _, err := r.awaitReports(ctx); err != nil {
		return err
	}
	failure := r.fleet.WithSession(func(s installer.Session) error {
		list, err := s.Settle(ctx)
		if err != nil {
			return err
		}
		recovery := r.planRecovery(ctx, list)
		for _, note := range recovery.Emptied {
			s.Note("warning: %s", note)
		}
		r.outcome.Notes = append(r.outcome.Notes, recovery.Emptied...)
		failure := revive.Run(ctx, s, recovery.Revivals, func(name string) error {
			r.progress.Revived = append(r.progress.Revived, name)
			return r.fleet.Folder.Backup().SaveProgress(*r.progress)
		})
		if failure != nil { // Wait for restores that are still running, so that they are not reported to the operator as remaining work.
			if _, err := s.Settle(ctx); err != nil && ctx.Err() == nil {
				s.Note("warning: a restore in the list below may still be running: %v", err)
			}
		}
		return failure
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}
	r.outcome.Revived = slices.Sorted(slices.Values(r.progress.Revived))
	if failure != nil {
		return errRestore.Because("not all environments are running again: %s", envops.Explain(failure)).
			Hinted("fix the cause, and repeat the command; it skips the environments that already run. To finish by hand, repeat it without --data")
	}
	r.fleet.Note("the environments are running again after %s", time.Since(began).Round(100*time.Millisecond))
	return nil
}

// formerName takes a replacement machine, and returns the name of the machine that it replaces. For any other machine it returns its argument.
func (r *running) formerName(host string) string { return cmp.Or(r.progress.Names[host], host) }
