// This file gives up an unfinished restore, so that it can start over from another snapshot. It deletes no data.

package restore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// leftovers holds the facts about what an unfinished restore has made, and about the snapshot that is to replace it.
type leftovers struct {
	attempt
	plan.Facts
	Written   map[string][]string // Written maps each machine to the environments whose files have appeared there since the restore began.
	HadFiles  []string            // HadFiles lists the machines that had volumes before the restore.
	Answering []string            // Answering lists the replaced daemons that run again.

	Next        Summary
	NextIsFinal bool // NextIsFinal reports whether the next snapshot is the final one of a move.
	Database    setup.Target
}

// abandonment is the plan for giving up a restore.
type abandonment struct {
	Summary
	Stop             []string // Stop lists the surviving machines on which the restore has started a daemon.
	Uninstall        []string // Uninstall lists the machines that the restore has installed.
	Rename, RenameTo string   // Rename is the database that must make room, if there is one.
}

func (r *Restore) abandoning(a attempt, confirm func(Summary) error) operation.Operation[leftovers, abandonment] {
	fleet := r.fleet // Keep the first attempt's folder, because reading the next snapshot puts a draft into r.fleet.
	return operation.Operation[leftovers, abandonment]{
		Lock:    fleet.Lock,
		Observe: func(ctx context.Context) (leftovers, error) { return r.observeLeftovers(ctx, fleet, a) },
		Plan:    abandon,
		Confirm: func(_ context.Context, p abandonment) error { return confirm(p.Summary) },
		Steps: func(p abandonment) []operation.Step {
			steps := []operation.Step{{Name: "abandon", Do: func(context.Context) error {
				r.progress.Reach(setup.Abandoned)
				return fleet.Folder.Backup().SaveProgress(r.progress)
			}}}
			for _, host := range p.Stop {
				steps = append(steps, operation.Step{Name: "stop-daemon", Target: host, Do: func(ctx context.Context) error {
					return fleet.RunAndReport(ctx, host, machine.Stop, string(setup.DaemonUnit))
				}})
			}
			for _, host := range p.Uninstall {
				steps = append(steps, operation.Step{Name: "uninstall", Target: host, Do: func(ctx context.Context) error {
					return fleet.Uninstall(ctx, host, host, "--again")
				}})
			}
			if p.Rename != "" {
				steps = append(steps, operation.Step{Name: "rename-database", Do: func(ctx context.Context) error {
					return r.database.Rename(ctx, r.opts.Database, p.Rename, p.RenameTo)
				}})
			}
			return steps
		},
	}
}

func (r *Restore) observeLeftovers(ctx context.Context, fleet installer.Fleet, a attempt) (l leftovers, err error) {
	l = leftovers{attempt: a, Written: map[string][]string{}, Answering: fleet.Answering(ctx, slices.Sorted(maps.Keys(a.Progress.Replaced)))}
	if l.Facts, err = fleet.Observe(ctx, fleet.Folder.Machines()); err != nil {
		return l, err
	}
	volumes := fleet.Volumes(ctx, fleet.Folder.DeployHosts)
	for _, host := range fleet.Folder.DeployHosts {
		before, answered := a.Progress.Volumes[fleet.HostName(host)]
		if len(before) > 0 {
			l.HadFiles = append(l.HadFiles, host)
		}
		if answered {
			l.Written[host] = slices.DeleteFunc(volumes[fleet.HostName(host)], func(name string) bool { return slices.Contains(before, name) })
		}
	}
	if l.Next, err = r.unpackUnlessInDoubt(ctx); err != nil {
		return l, err
	}
	if err := checkReplacements(r.fleet.Folder.Machines(), r.opts.Replace); err != nil {
		return l, err
	}
	l.NextIsFinal = r.last != nil && r.last.Complete
	if r.usesPatroni() {
		if _, _, err := r.surveyPatroni(ctx); err != nil {
			return l, err
		}
	}
	l.Database, err = r.redirectDraft(ctx)
	return l, err
}

// abandon decides whether a restore may be given up, and what that sets aside.
func abandon(l leftovers) (abandonment, error) {
	p := abandonment{Summary: l.Next}
	p.Database, p.Machines = l.Database.String(), map[string]string{}
	p.Notes = []string{"this gives up the restore of the snapshot " + taken(l.Progress.Snapshot)}
	moves := l.Progress.Move != nil && l.Progress.Move.Complete
	switch {
	case moves && !l.NextIsFinal && l.Options.Snapshot == "":
		// The advice omits the program's name, or the CLI would add this folder to a command that is for the other server.
		return p, errRestore.Because("the old server has run again, and has not taken another final backup; nothing was changed").
			Hinted("repeat `fleet backup --last` on the old server, and then this command. Only if that server is lost, add --snapshot %s",
				l.Next.Snapshot.ID)
	case len(l.Answering) > 0:
		return p, errFleetRunning(l.Answering[0])
	}
	for _, m := range l.Machines {
		if err := p.addMachine(l, m); err != nil {
			return p, err
		}
	}
	isLoaded := l.Database.String() == l.Progress.Database && l.Database.Tables > 0
	switch {
	case !isLoaded:
		return p, checkEmpty(l.Database)
	case l.Options.Database.Admin == "":
		return p, errRestore.Because("the database %s has the data of the first attempt; nothing was changed", l.Database).
			Hinted("give --postgres-owner and --postgres-app the URLs of an empty database")
	}
	p.Rename, p.RenameTo = l.Database.Name, fmt.Sprintf("%.40s_of_%s", l.Database.Name, l.Progress.Snapshot.ID)
	p.Notes = append(p.Notes, fmt.Sprintf("the database %s is kept as %s", p.Rename, p.RenameTo))
	return p, nil
}

func (p *abandonment) addMachine(l leftovers, m plan.Machine) error {
	wasEmpty := slices.Contains(l.Progress.Empty, m.Host)
	// The old server may have the same name and owner, but it has never had a version of the restored folder.
	byThisRestore := m.IsOurs() && !m.State.Standby && m.State.Version.Round == l.Versions.Current().Round && l.Versions.Include(m.State.Version)
	switch {
	case !m.Reached() && (wasEmpty || m.Has(setup.Daemon)):
		return errRestore.Because("%s cannot be inspected; nothing was changed: %s", m.Host, m.Unreachable)
	case m.IsEmpty():
		p.Machines[m.Host] = "is empty, and will be installed"
	case wasEmpty && !byThisRestore:
		return errRestore.Because("%s leads to a machine that this restore has not installed; nothing was changed", m.Host).
			Hinted("point that name at the new machine, and repeat the command")
	case wasEmpty && !slices.Contains(l.HadFiles, m.Host):
		p.Uninstall, p.Machines[m.Host] = append(p.Uninstall, m.Host), "is stopped, and installed again"
		for _, name := range l.Written[m.Host] {
			p.Notes = append(p.Notes, fmt.Sprintf("%s loses what it has written on %s since %s UTC; its files are set aside there",
				name, m.Host, l.Progress.Snapshot.Time.UTC().Format(time.DateTime)))
		}
	case len(l.Written[m.Host]) > 0:
		return errRestore.Because("%s has surviving files beside those that the first attempt has restored (%s); nothing was changed",
			m.Host, strings.Join(l.Written[m.Host], ", ")).Hinted(beginAgain)
	case m.State.Runs(setup.DaemonUnit) && !byThisRestore:
		return errFleetRunning(m.Host)
	case m.State.Runs(setup.DaemonUnit):
		p.Stop, p.Machines[m.Host] = append(p.Stop, m.Host), "has survived; its daemon's state is set aside"
	}
	return nil
}
