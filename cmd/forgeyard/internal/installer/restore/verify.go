// This file checks the environments that a restore has started, names the age of their data, and backs them up.

package restore

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// probation is how long the started environments are watched. A host needs up to nine seconds to notice that a
// firewall blocks a connection, or no longer does, and it reports nothing about one that works.
const probation = 12 * time.Second

// verify fails if an environment that has started cannot work.
func (r *running) verify(ctx context.Context, s installer.Session) error {
	before, err := s.List(ctx)
	if err != nil {
		return err
	}
	mayFailLater := func(e service.Environment) bool {
		return len(e.Settings.Uses) > 0 || slices.ContainsFunc(e.Hosts, func(h service.HostStatus) bool { return h.Processes != "" })
	}
	if !slices.ContainsFunc(before, mayFailLater) {
		return nil
	}
	if err := backoff.Sleep(ctx, probation); err != nil {
		return err
	}
	after, err := s.List(ctx)
	if err != nil {
		return err
	}
	var faults []string
	for _, e := range after {
		if fault, found := faultOf(e, before); found && slices.Contains(r.outcome.Revived, e.Name) {
			faults = append(faults, e.Name+": "+fault)
			r.outcome.Revived = slices.DeleteFunc(r.outcome.Revived, func(name string) bool { return name == e.Name })
		}
	}
	if faults != nil {
		return errRestore.Because("not all environments are healthy:\n  %s", strings.Join(faults, "\n  ")).
			Hinted("fix the cause, and repeat the command; it keeps the data that is restored")
	}
	return nil
}

// faultOf says why an environment is not healthy. Crashes count only if they are missing from the earlier list.
func faultOf(e service.Environment, earlier []service.Environment) (fault string, found bool) {
	crashed := slices.ContainsFunc(earlier, func(was service.Environment) bool {
		return was.Name == e.Name && envops.RestartsOf(was) < envops.RestartsOf(e)
	})
	switch warning, blocked := envops.BlockedUse(e); {
	case envops.IsStopped(e): // The operator has stopped it since an earlier attempt.
	case blocked:
		return warning, true
	case crashed || !envops.IsHealthy(e):
		return "a process fails; see: forgeyard env status " + e.Name, true
	}
	return "", false
}

// noteSnapshots finds out from which snapshot each environment has been restored since the fleet's own snapshot, also by an
// earlier attempt or by hand.
func (r *running) noteSnapshots(ctx context.Context, s installer.Session) error {
	environments, err := s.List(ctx)
	if err != nil {
		return err
	}
	r.outcome.Data = map[string]string{}
	taken := map[string]time.Time{}
	for _, e := range environments {
		if e.Settings.Backup == nil {
			continue
		}
		name := e.Name
		list, err := envops.Ask(ctx, func(ctx context.Context) (service.RolloutList, error) {
			return s.API.Rollouts(ctx, name, client.Page{})
		})
		if err != nil && !installer.IsMissing(err) {
			return err
		}
		i := slices.IndexFunc(list.Rollouts, func(r service.Rollout) bool { return r.Action == service.Restore && r.State == service.Live })
		if i >= 0 && !list.Rollouts[i].RequestedAt.Before(r.progress.Snapshot.Time) {
			r.outcome.Data[name] = list.Rollouts[i].Snapshot
			if at := list.Rollouts[i].SnapshotTime; !at.IsZero() {
				taken[name] = at
			}
		}
	}
	// A move has stopped the applications before their last backups, so the order of those does not matter.
	if r.progress.Move == nil || !r.progress.Move.Complete {
		r.outcome.Notes = append(r.outcome.Notes, olderFilesNotes(environments, taken)...)
	}
	return nil
}

// backUpData takes a backup of each restored environment, which shows that the new server can, and begins its history.
func (r *running) backUpData(ctx context.Context, s installer.Session) error {
	if r.outcome.failed {
		return nil
	}
	// The backups can take long, and visitors need not wait for them. The errors are ignored, because the last step lists the names again.
	list, _ := s.List(ctx)
	if domains, _ := r.domains(list); len(domains) > 0 && len(r.outcome.Data) > 0 {
		s.Note("the sites are ready, so their names may lead here from now on: %s", strings.Join(domains, ", "))
	}
	names := slices.Sorted(maps.Keys(r.outcome.Data))
	failure := envops.InTurns(ctx, envops.Independent(names), func(i int) error {
		if e, err := s.Read(ctx, names[i]); err != nil || envops.IsStopped(e) || e.Settings.Backup == nil {
			return err
		}
		s.Note("%s: taking a new backup", names[i])
		if err := s.BackUp(ctx, names[i]); err != nil {
			return err
		}
		_, err := s.AwaitStart(ctx, names[i], envops.IsHealthy) // A backup may stop the service.
		return err
	})
	if failure != nil {
		return errRestore.Because("the environments run, but not all have a new backup: %v", failure).
			Hinted("fix the cause, and repeat the command. To finish without that backup, repeat it without --data")
	}
	return nil
}
