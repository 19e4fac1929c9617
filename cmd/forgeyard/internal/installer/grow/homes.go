// This file brings back the environments whose volumes were on a lost machine.

package grow

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/revive"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// describeFate says what a replacement will do with an environment whose home is lost.
func describeFate(e service.Environment, now time.Time) string {
	switch {
	case envops.IsStopped(e):
		return e.Name + " had its volumes there, and stays stopped"
	case e.Settings.Backup == nil:
		return e.Name + " has no backup, so its volumes are lost, and it starts on empty ones"
	case e.Data.Backup == nil || e.Data.Backup.Last == nil:
		return e.Name + " is restored from its newest snapshot, but the fleet knows of none"
	}
	last := e.Data.Backup.Last
	return fmt.Sprintf("%s is restored from the snapshot %s, which is %s old; its later writes are lost",
		e.Name, last.Summary(), now.Sub(last.Time).Round(time.Second))
}

// planRevival plans the start of the environments that still lack their lost home, and of those that are down for it.
func planRevival(r setup.Replacement, hosts revive.Hosts, all []service.Environment) revive.Recovery {
	isHomeless := func(e service.Environment) bool {
		return slices.Contains(r.Homes, e.Name) && e.Data != nil && e.Data.Home == r.HostName && !envops.IsServed(e)
	}
	homeless := slices.DeleteFunc(slices.Clone(all), func(e service.Environment) bool { return !isHomeless(e) })
	recovery := revive.Recover(homeless, hosts, setup.LastBackup{}, nil)
	revived := slices.Clone(recovery.Revivals)
	for _, e := range all {
		turn := envops.Turn{Environment: e.Name}
		for _, used := range revived {
			if envops.Uses(e, used.Environment) {
				turn.After = append(turn.After, used.Environment)
			}
		}
		if turn.After != nil && !isHomeless(e) && envops.IsStarted(e) && !envops.IsServed(e) {
			retry := revive.Revival{Turn: turn, Actions: []revive.RevivalAction{revive.Retry}}
			recovery.Revivals = append(recovery.Revivals, retry)
		}
	}
	return recovery
}

// restoreHomes gives the successor the lost machine's volumes, as far as they have a backup.
func (r *replacer) restoreHomes(ctx context.Context) error {
	name := r.Fleet.HostName(r.record.Successor)
	if r.record.HostName == "" { // The record of a replacement that 0.12.0 has begun lacks the name.
		r.record.HostName = r.Fleet.HostName(r.record.Lost)
	}
	return r.Fleet.WithSession(func(s installer.Session) error {
		all, err := s.Settle(ctx)
		if err != nil {
			return err
		}
		volumes := r.Fleet.Volumes(ctx, []string{r.record.Successor})
		hosts := revive.Hosts{Volumes: volumes, VolumesNow: volumes}
		if name != r.record.HostName {
			hosts.Successors = map[string]string{r.record.HostName: name}
		} else if _, answered := volumes[name]; !answered {
			return installer.ErrHost.Because("%s has not listed its volumes", r.record.Successor).
				Hinted("repeat the command")
		}
		recovery := planRevival(r.record, hosts, all)
		r.plan.Data = slices.Concat(recovery.Emptied, recovery.Notes)
		if err := revive.Run(ctx, s, recovery.Revivals, func(string) error { return nil }); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return installer.ErrHost.Because("not all environments of %s run again: %s", r.record.Lost,
				envops.Explain(err)).Hinted("correct the cause, or stop that environment, and repeat the command")
		}
		for _, revival := range recovery.Revivals {
			if slices.Contains(revival.Actions, revive.RestoreVolumes) {
				r.plan.Data = append(r.plan.Data, describeRestore(ctx, s, revival.Environment))
			}
		}
		return nil
	})
}

// describeRestore names the snapshot of an environment's last restore, with its age.
func describeRestore(ctx context.Context, s installer.Session, name string) string {
	list, err := envops.Ask(ctx, func(ctx context.Context) (service.RolloutList, error) {
		return s.API.Rollouts(ctx, name, client.Page{})
	})
	isRestore := func(r service.Rollout) bool { return r.Action == service.Restore && r.State == service.Live }
	i := slices.IndexFunc(list.Rollouts, isRestore)
	if err != nil || i < 0 {
		return fmt.Sprintf("%s was restored; for its snapshot, see: forgeyard env status %[1]s", name)
	}
	restore := list.Rollouts[i]
	text := fmt.Sprintf("%s was restored from the snapshot %s", name, restore.Snapshot)
	if restore.SnapshotTime.IsZero() {
		return text
	}
	return fmt.Sprintf("%s, which is %s old", text, time.Since(restore.SnapshotTime).Round(time.Second))
}
