// This file moves the fleet's database and store. Both are copied once while the daemon runs, and again while it is
// stopped. Until that second copy is recorded, the old ones count, and the growth can be given up.

package grow

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/patroni"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/units"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/transport/shellword"
)

func (c Command) recovery() (setup.Recovery, error) {
	if backup := c.Fleet.Folder.Backup(); backup.HasRecoveryFile() {
		return setup.ReadRecovery(backup.RecoveryFile())
	}
	return setup.Recovery{}, nil
}

// storeCopy returns the request to copy the store to a URL, with the daemons' keys or else the backup's.
func (c Command) storeCopy(to string) (StoreCopy, error) {
	folder := c.Fleet.Folder
	recovery, unread := c.recovery()
	cluster, err := folder.Certificates().Cluster()
	request := StoreCopy{Cluster: cluster, From: setup.StoreURL(folder), To: to}
	request.Variables = setup.BucketVariables(folder, recovery)
	return request, errors.Join(unread, err)
}

func (c Command) checkBucket(ctx context.Context, store string) error {
	request, err := c.storeCopy(store)
	if err != nil {
		return err
	}
	// A store whose setting cannot be changed must be refused now, and not after the switch.
	_, discard, err := setup.Draft(c.Fleet.Folder, func(f setup.Fleet) error { return setup.MoveStore(f, store) })
	if discard(); err != nil {
		return err
	}
	if err := c.Data.CheckBucket(ctx, installer.AccessTo(store, request.Variables), request.Cluster); err != nil {
		return errGrow.Because("%s cannot be used: %s", store, installer.WithHint(err)).
			Hinted("create the bucket, or correct --cas. The backup's keys are used, unless the fleet's folder " +
				"has others in files/daemon/environment")
	}
	return nil
}

func (g *grower) server() string { return g.Fleet.Folder.Hosts[0] }

// runStoreCopy copies the store's files, or hands the store over once the growth has recorded the copy.
func (g *grower) runStoreCopy(ctx context.Context) (damaged []string, err error) {
	request, err := g.storeCopy(cmp.Or(g.progress.Store, setup.StoreURL(g.Fleet.Folder)))
	if err != nil {
		return nil, err
	}
	request.HandsOver, request.OldOwner, request.Owner = g.progress.Copied, g.progress.From, g.progress.To
	text, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	out, err := g.Fleet.Change(ctx, g.server(), machine.CopyStore, bytes.NewReader(text))
	return installer.ValuesOf("damaged", []byte(out)), err
}

func (g *grower) fillBucket(ctx context.Context) error {
	g.Fleet.Note("copying the artifact store into its bucket")
	_, err := g.runStoreCopy(ctx)
	return err
}

func (g *grower) rehearse(ctx context.Context) (err error) {
	g.Fleet.Note("trying the copy of the fleet's database")
	folder, server := g.Fleet.Folder, g.plan.facts.Database
	if p, exists := folder.Draft().Patroni(); exists {
		if server.Admin, err = p.AdminURL(); err != nil {
			return err
		}
	}
	err = g.Data.PrepareCopy(ctx, server, folder, func(t setup.Target) error {
		if err := checkTarget(t, g.progress); err != nil {
			return err
		}
		g.progress.Database = t.String()
		return folder.SaveGrowth(g.progress)
	})
	if err == nil {
		_, _, err = g.Data.CopyDatabase(ctx, folder)
	}
	return err
}

// copyData stops the daemon, and copies what it has written. After a failure it starts the daemon again.
func (g *grower) copyData(ctx context.Context) error {
	g.Fleet.Note("%s: stopping the daemon for the move; the sites keep serving", g.server())
	err := g.copyStopped(ctx)
	if err == nil {
		return nil
	}
	if unstarted := g.resume(context.WithoutCancel(ctx)); unstarted != nil {
		g.Fleet.Note("the daemon is still stopped (%v); start it with: forgeyard fleet apply", unstarted)
	} else {
		g.Fleet.Note("the daemon runs again, with its old database and store")
	}
	return err
}

func (g *grower) copyStopped(ctx context.Context) (err error) {
	if _, err := g.Fleet.Change(ctx, g.server(), machine.Park, nil, "on"); err != nil {
		return err
	}
	copied := g.progress
	if g.plan.Database == "" {
		copied.Database = ""
	} else if copied.From, copied.To, err = g.Data.CopyDatabase(ctx, g.Fleet.Folder); err != nil {
		return err
	}
	if g.plan.Store != "" {
		damaged, err := g.runStoreCopy(ctx)
		if err != nil {
			return err
		}
		for _, count := range damaged {
			g.outcome.Notes = append(g.outcome.Notes, "damaged files of the artifact store were left out: "+count)
		}
	}
	copied.Copied = true
	if err := g.Fleet.Folder.SaveGrowth(copied); err != nil {
		return err
	}
	g.progress = copied
	return nil
}

func (c Command) resume(ctx context.Context) error {
	server := c.Fleet.Folder.Hosts[0]
	if _, err := c.Fleet.Change(ctx, server, machine.Park, nil, "off"); err != nil {
		return err
	}
	return units.Control{Fleet: c.Fleet}.Await(ctx, server, setup.Daemon, units.Process{})
}

// takeOver makes the folder name the copies. The next step installs it, and starts the daemon.
func (g *grower) takeOver(ctx context.Context) error {
	folder := g.Fleet.Folder
	if g.progress.Database != "" {
		if err := g.Data.RetireDatabase(ctx, folder); err != nil && ctx.Err() == nil {
			g.Fleet.Note("warning: the old database is still open, so do not start the daemon by hand: %v", err)
		}
	}
	if _, err := g.runStoreCopy(ctx); err != nil {
		return err
	}
	g.noteLeftovers()
	recovery, err := g.recovery()
	if err == nil && g.progress.Store != "" {
		_, err = setup.ShareBackupKeys(folder, recovery)
	}
	if err != nil {
		return err
	}
	if err := folder.TakeOver(g.progress); err != nil {
		return err
	}
	if err := folder.EndGrowth(); err != nil {
		return err
	}
	return g.reopen()
}

func (g *grower) noteLeftovers() {
	const note = "%s on %s is no longer used; once you need it no more, run there: %s"
	add := func(what, command string) {
		g.outcome.Notes = append(g.outcome.Notes, fmt.Sprintf(note, what, g.server(), command))
	}
	if g.Fleet.Folder.UsesLocalPostgres() && g.progress.Database != "" {
		add("the fleet's old database", "sudo -u postgres dropdb "+g.progress.From.Database)
	}
	if dir := g.Fleet.Folder.Store(); dir != "" && g.progress.Store != "" {
		add("the old artifact store", "sudo rm -r "+shellword.Argument(dir))
	}
}

// Cancel gives up a growth before its switch. It removes that growth's Patroni, and starts a stopped daemon.
// The packages stay, and so do the files in the bucket.
func (c Command) Cancel(ctx context.Context) error {
	folder := c.Fleet.Folder
	return operation.Operation[setup.Growth, setup.Growth]{
		Lock:    c.Fleet.Lock,
		Observe: c.observeUnfinished,
		Plan: func(g setup.Growth) (setup.Growth, error) {
			if g.Machines == nil || g.Copied {
				return g, errGrow.Because("no growth is waiting for its switch, so none can be given up").
					Hinted("to finish one that was interrupted later, repeat its command")
			}
			return g, nil
		},
		Steps: func(g setup.Growth) []operation.Step {
			steps := operation.Steps{{Name: "start-server", Do: c.resume}}
			p, hasPatroni := folder.Draft().Patroni()
			for _, host := range slices.Backward(p.Hosts()) {
				cluster := patroni.Cluster{Fleet: c.Fleet, Patroni: p}
				erase := func(ctx context.Context) error {
					err := cluster.Erase(ctx, host)
					if err == nil || ctx.Err() != nil || folder.Has(host, setup.Daemon) {
						return err
					}
					// A new machine may have been given back already.
					c.Fleet.Note("warning: %s may still have Patroni, with a copy of the fleet's database (%v); "+
						"reinstall that machine before you use it again", host, err)
					return nil
				}
				steps = append(steps, operation.Step{Name: "erase-patroni", Target: host, Do: erase})
			}
			if !hasPatroni && g.Database != "" {
				empty := func(ctx context.Context) error { return c.Data.EmptyCopy(ctx, folder) }
				steps = append(steps, operation.Step{Name: "empty-copy", Do: empty, OnFailure: operation.Warn})
			}
			steps.Add("end-growth", "", func(context.Context) error { return folder.EndGrowth() })
			return steps
		},
		Note: c.Fleet.Note,
	}.Run(ctx)
}

// observeUnfinished reads the record of a growth. It refuses an outdated folder whatever the flags say, because
// another copy may have finished that growth, and the fleet's data would then be erased.
func (c Command) observeUnfinished(ctx context.Context) (setup.Growth, error) {
	g, err := c.Fleet.Folder.Growth()
	if err != nil || g.Machines == nil || g.Copied {
		return g, err
	}
	f, err := c.Fleet.Observe(ctx, nil)
	switch {
	case err != nil:
		return g, err
	case !f.Daemons[0].IsOurs():
		return g, errGrow.Because("%s cannot be inspected; nothing was changed", f.Daemons[0].Host).
			Hinted("check that ssh reaches it, and repeat the command")
	case f.Outdated() != nil:
		return g, errGrow.Because("another copy of the fleet's folder has changed %s since this one was made, and "+
			"may have finished the growth; nothing was changed", f.Daemons[0].Host).Hinted("use that copy")
	}
	return g, nil
}
