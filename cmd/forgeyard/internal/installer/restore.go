// Carrying out a restore. Each step can be repeated.

package installer

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/client"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const nodeKeyPath = "/var/lib/forgeyard/identity/node.key"

const beginAgain = "to begin a new restore, use empty machines, and name a new --dir and an empty --database"

// Run restores the fleet, and passes the outcome to report before it forgets its progress.
func (r *Restore) Run(ctx context.Context, report func(Restored) error) error {
	if r.snapshot.ID == "" {
		if err := r.resume(ctx); err != nil {
			return err
		}
	}
	if r.progress.Ticket != nil {
		if err := r.restoreDaemons(ctx); err != nil {
			return err
		}
	}
	outcome := Restored{Snapshot: r.progress.Snapshot}
	// Each step runs although an earlier one has failed, because people need the outcome to bring their applications back.
	err := cmp.Or(
		r.revokeLost(ctx), r.connectMachines(ctx, &outcome), r.succeedHosts(ctx, &outcome), r.listLosses(ctx, &outcome), r.resumeBackups(ctx),
	)
	if outcome.Finished = err == nil; ctx.Err() != nil {
		return ctx.Err()
	}
	if err := cmp.Or(report(outcome), err); err != nil {
		return err
	}
	return r.in.Backup().EndRestore()
}

// resume picks up a restore that an earlier command has begun.
func (r *Restore) resume(ctx context.Context) error {
	id := r.progress.Snapshot.ID
	sameSnapshot := strings.HasPrefix(id, r.opts.Snapshot) || strings.HasPrefix(r.opts.Snapshot, id)
	sameMachines := len(r.opts.Replace) == 0 || maps.Equal(r.opts.Replace, r.progress.Replaced)
	if !r.opts.Recovery.Holds(r.dir) || !sameSnapshot || !sameMachines {
		return errRestore.Because("%s has an unfinished restore of the snapshot %s, which began with other arguments", r.dir, id).
			Hinted("repeat that command; " + beginAgain)
	}
	r.in.Note("continuing the restore of the snapshot %s", id)
	if err := r.reopen(r.dir); err != nil {
		return err
	}
	if r.progress.Ticket == nil {
		if _, err := call(ctx, r.in, r.in.Hosts, (*client.Client).Versions); err != nil {
			return errRestore.Wrap(err, "the daemons of that restore do not answer").Hinted("start them; " + beginAgain)
		}
		return nil
	}
	// The old fleet may have come back since the confirmation.
	_, err := r.oldNodes(ctx)
	if err := cmp.Or(err, r.refuseAnswers(ctx, slices.Collect(maps.Keys(r.progress.Replaced)))); err != nil {
		return err
	}
	if err := cmp.Or(r.opts.Database.Redirect(ctx, r.dir, r.acceptAgain), r.reopen(r.dir)); err != nil {
		return err
	}
	return r.fetch(ctx, id)
}

// acceptAgain lets the operator correct the database's URL. It accepts tables only where they come from this restore.
func (r *Restore) acceptAgain(db setup.Target) error {
	switch {
	case db.String() == r.progress.Database, r.progress.Loaded && db.Unchanged:
		return nil
	case r.progress.Loaded:
		return errRestore.Because("the dump is already loaded into %s", r.progress.Database).
			Hinted("if the daemons need another address for that database, write it into both files in %s", filepath.Join(r.dir, "postgres"))
	case db.Tables > 0:
		return errNotEmpty(db)
	}
	r.progress.Database = db.String()
	return r.in.Backup().SaveProgress(r.progress)
}

// placeFolder moves the folder out of the scratch folder. A folder that has survived may be newer, so it is kept.
func (r *Restore) placeFolder() error {
	aside := r.dir + time.Now().UTC().Format(".before-20060102T150405Z")
	if err := os.Rename(r.dir, aside); err == nil {
		r.in.Note("the existing folder is now %s", aside)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return cmp.Or(os.Rename(r.in.Dir, r.dir), atomicfile.SyncDir(filepath.Dir(r.dir)), r.reopen(r.dir))
}

func (r *Restore) restoreDaemons(ctx context.Context) error {
	store, err := r.fetchStore(ctx, false)
	if err == nil && r.in.Dir != r.dir { // the whole snapshot has been read, so the first change follows
		if err = r.in.Backup().SaveProgress(r.progress); err == nil {
			err = r.placeFolder()
		}
	}
	if err != nil {
		return err
	}
	copied := tasks.Async(func() error { return r.copyStore(ctx, store) })
	if err := cmp.Or(r.loadDatabase(ctx), <-copied); err != nil {
		return err
	}
	r.in.Note("the data is restored")
	survivors, err := r.oldNodes(ctx)
	for _, host := range survivors {
		if _, err := r.in.change(ctx, host, "setaside", nil); err != nil {
			return err
		}
	}
	if err != nil {
		return err
	}
	first := r.in
	first.Restoring = r.progress.Ticket
	if err := r.apply(ctx, first, r.in.Hosts); err != nil {
		return err
	}
	r.progress.Ticket = nil
	return r.in.Backup().SaveProgress(r.progress)
}

func (r *Restore) loadDatabase(ctx context.Context) error {
	if r.progress.Loaded {
		return nil
	}
	r.in.Note("loading the database")
	if err := r.opts.Database.Load(ctx, r.dir, r.snapshot); err != nil {
		return err
	}
	r.progress.Loaded = true
	return r.in.Backup().SaveProgress(r.progress)
}

// copyStore brings the store's files to the first daemon's machine. It needs no second copy of them if that is this machine.
func (r *Restore) copyStore(ctx context.Context, from string) error {
	host, store := r.in.Hosts[0], r.in.Store()
	if from == "" {
		return nil
	} else if store == "" {
		return errRestore.Because("the snapshot has an artifact store, but settings.ron names no directory for it").
			Hinted("set cas.url, and repeat the command")
	}
	proof, err := os.CreateTemp(r.scratch.Name(), "proof-")
	if err := cmp.Or(err, proof.Close()); err != nil {
		return err
	}
	if out, err := r.in.change(ctx, host, "store", nil, store, from, proof.Name()); err != nil || !strings.Contains(out, "elsewhere") {
		return err
	}
	archive, packing := io.Pipe()
	packed := tasks.Async(func() error {
		defer packing.Close()
		return packStore(packing, from)
	})
	_, err = r.in.change(ctx, host, "store", archive, store)
	_ = archive.Close() // it never fails
	if unpacked := <-packed; !errors.Is(unpacked, io.ErrClosedPipe) {
		return cmp.Or(unpacked, err)
	}
	return err
}

// packStore ends the archive with the store's marker, for which store.sh looks.
func packStore(w io.Writer, dir string) error {
	last := dir + "-marker"
	if err := cmp.Or(os.MkdirAll(last, 0o700), os.Rename(filepath.Join(dir, "cluster"), filepath.Join(last, "cluster"))); err != nil {
		return err
	}
	archive := tar.NewWriter(w)
	for _, part := range []string{dir, last} {
		if err := archive.AddFS(os.DirFS(part)); err != nil {
			return err
		}
	}
	return archive.Close()
}

// oldNodes lists the machines that still have a daemon of the lost fleet, and fails if such a daemon runs.
func (r *Restore) oldNodes(ctx context.Context) (hosts []string, err error) {
	p, err := r.in.Plan(ctx, r.in.Hosts, true)
	if err := cmp.Or(err, p.refusal()); err != nil {
		return nil, err
	}
	for _, h := range p.Hosts {
		key, err := os.ReadFile(pki.KeyFileOf(r.in.Certificates().File(h.Host, setup.Daemon)))
		switch have := h.state.files[nodeKeyPath]; {
		case err != nil:
			return nil, err
		case have == setup.Digest(key), have == "" && !h.state.member:
		case h.state.is("running", setup.DaemonUnit):
			return nil, errLiving(h.Host)
		default:
			hosts = append(hosts, h.Host)
		}
	}
	return hosts, nil
}

func (r *Restore) apply(ctx context.Context, in Installer, hosts []string) error {
	p, err := in.Plan(ctx, hosts, r.opts.Overwrite)
	if err != nil {
		return err
	}
	return in.Apply(ctx, p, r.opts.Overwrite)
}

// revokeLost locks the lost machines out.
func (r *Restore) revokeLost(ctx context.Context) error {
	for _, request := range r.progress.Revocations {
		err := poll(ctx, spareWithin, func() (bool, error) {
			_, err := call1(ctx, r.in, (*client.Client).Revoke, request)
			return false, err
		})
		if err != nil {
			return errRestore.Wrap(err, "the old certificate of the %s was not revoked", request.Holder)
		}
	}
	return nil
}

// connectMachines brings the other machines up to date, the hosts of services first. One that fails does not hold up the rest.
func (r *Restore) connectMachines(ctx context.Context, outcome *Restored) (failure error) {
	p, err := r.in.Plan(ctx, r.in.Machines()[len(r.in.Hosts):], true)
	if err != nil {
		return err
	}
	for _, h := range slices.Backward(p.Hosts) {
		if !h.reached() {
			outcome.Notes = append(outcome.Notes,
				fmt.Sprintf("%s does not answer; when it does, run forgeyard fleet apply, or else: forgeyard fleet remove %[1]s --lost", h.Host))
		} else if err := r.apply(ctx, r.in, []string{h.Host}); err != nil {
			outcome.Notes = append(outcome.Notes, fmt.Sprintf("%s is not connected: %v", h.Host, err))
			failure = errHost.Because("%s is not connected", h.Host).Hinted("fix it, or take it out with forgeyard fleet remove; then repeat the command")
		}
	}
	return failure
}

// succeedHosts gives the labels of each replaced host to its successor, and takes the replaced machines off the fleet's lists.
func (r *Restore) succeedHosts(ctx context.Context, outcome *Restored) error {
	for host, name := range r.progress.Replaced {
		old, err := r.in.link(ctx, host)
		if name != "" && len(old.Labels) > 0 {
			_, err = call(ctx, r.in, r.in.Hosts, func(c *client.Client, ctx context.Context) (service.Host, error) {
				return c.LabelHost(ctx, setup.Label(name), service.LabelRequest{Add: old.Labels})
			})
		}
		if err != nil {
			return errRestore.Wrap(err, "%s has not got the labels of %s", name, host)
		}
		for _, role := range setup.Roles() {
			if err := r.in.forget(ctx, host, role); err != nil {
				outcome.Notes = append(outcome.Notes, fmt.Sprintf("the fleet still lists %s: %v", host, err))
			}
		}
	}
	return nil
}

func (r *Restore) resumeBackups(ctx context.Context) error {
	backups := Backups{Installer: r.in, Overwrite: true}
	state, err := backups.State(ctx)
	if err == nil {
		_, err = backups.SetUp(ctx, r.opts.Recovery, state.KeepAll)
	}
	if err != nil {
		return errBackup.Because("the fleet runs, but does not back itself up yet: %v", err).Hinted("fix the cause, and repeat forgeyard fleet restore")
	}
	return nil
}
