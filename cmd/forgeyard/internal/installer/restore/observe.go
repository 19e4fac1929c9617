// This file prepares a restore. Everything here happens in a scratch folder, so a refusal leaves nothing changed.

package restore

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
)

// firstIncompatibleDump is the first version of pg_dump whose dumps older servers refuse.
const firstIncompatibleDump = 17

// unpack fetches the fleet's backup, without the artifact store, and opens the copy of the fleet's folder that it contains.
func (r *Restore) unpack(ctx context.Context) (p Summary, err error) {
	if err := r.source.fetch(ctx, r.wanted); err != nil {
		return p, err
	}
	s := r.source.snapshot
	state, err := fsm.DecodeSnapshot(s.Raft)
	if err != nil {
		return p, errRestore.Wrap(err, "this program cannot read the snapshot %s", s.ID).Hinted("use Forgeyard %s or later", s.Build)
	}
	var notes []string
	switch {
	case r.opts.Binary != "":
		s.Binary = r.opts.Binary
	case state.View().Feature < features.Floor: // This program cannot work with daemons below the floor.
		if s.Binary, err = os.Executable(); err != nil {
			return p, err
		}
		s.Platform = runtime.GOOS + "/" + runtime.GOARCH
		notes = []string{fmt.Sprintf("the snapshot's feature version is below %d, "+
			"so the machines get this program instead of the snapshot's", features.Floor)}
	}
	if r.fleet.Folder, err = r.source.recovery.Unpack(s, filepath.Join(r.scratch.Name(), "fleet")); err != nil {
		return p, err
	}
	p = Summary{Name: state.View().ClusterName, Snapshot: s.FleetSnapshot, Platform: s.Platform, PostgreSQL: s.PostgreSQL, Machines: map[string]string{}}
	p.Notes = notes
	for _, host := range r.fleet.Folder.Machines() {
		p.Machines[host] = "is one of " + strings.NewReplacer("[", "", "]", "", " ", ", ").Replace(fmt.Sprint(r.fleet.Folder.Installed(host)))
	}
	if r.fleet.Folder.Store() == "" {
		p.Notes = append(p.Notes, "the artifact store is not a directory, so it is not in the snapshot")
	}
	if s.PostgreSQL >= firstIncompatibleDump {
		p.Notes = append(p.Notes,
			fmt.Sprintf("pg_dump %d has written the dump, so it does not load into PostgreSQL %d or older", s.PostgreSQL, firstIncompatibleDump-1))
	}
	if r.last, err = setup.ReadLastBackup(r.fleet.Folder.Dir); err != nil {
		return p, err
	}
	r.outcome.outdated = false
	if r.last != nil && r.last.Complete {
		note := "this is the final backup before a planned move, so it lacks no write"
		// An unreadable listing is ignored, because Fetch has just refused one, unless the operator has named the snapshot.
		if later, _ := r.source.later(ctx, setup.Progress{Snapshot: s.FleetSnapshot}); later != nil {
			note, r.outcome.outdated = outdatedWarning(s.FleetSnapshot, *later), true
		}
		p.Notes = append(p.Notes, note)
	} else if m := state.View().Maintenance; m != fsm.Normal && r.last == nil {
		p.Notes = append(p.Notes, fmt.Sprintf("the fleet was in maintenance (%s), and stays so after a restore", m))
	}
	return p, nil
}

// unpackUnlessInDoubt is like unpack, but refuses a snapshot that may be missing data, unless the operator has named it explicitly.
func (r *Restore) unpackUnlessInDoubt(ctx context.Context) (Summary, error) {
	p, err := r.unpack(ctx)
	loss, earlier := r.source.snapshot.Loss()
	if err != nil || loss == "" {
		return p, err
	}
	if r.opts.Snapshot == "" {
		return p, errRestore.Because("the newest snapshot, %s, may lack data: %s", r.source.snapshot.ID, loss).
			Hinted("take the last one before the loss with --snapshot %s, or the newest anyway with --snapshot %s", cmp.Or(earlier, "ID"), r.source.snapshot.ID)
	}
	p.Notes = append(p.Notes, "the snapshot may lack data: "+loss)
	return p, nil
}

// observe reads the snapshot, drafts the restored folder, and inspects the machines and the database that it names.
func (r *Restore) observe(ctx context.Context) (f facts, _ error) {
	p, err := r.unpackUnlessInDoubt(ctx)
	if err != nil {
		return f, err
	}
	s := r.source.snapshot
	startsOver := r.progress.Phase == setup.Abandoned
	r.progress = setup.Progress{Snapshot: s.FleetSnapshot, Replaced: r.opts.Replace, Names: map[string]string{}, Ticket: &firststart.Restoring{
		State: s.Raft, Above: s.Generation, Detail: fmt.Sprintf("from the snapshot %s of %s", s.ID, s.Time.Format(time.RFC3339)),
	}}
	r.progress.Position, r.progress.StartedOver = s.Position, startsOver
	if r.progress.Move = r.last; r.last != nil {
		own := setup.LastBackup{Stopped: r.last.Stopped, Closed: r.last.Closed, Changed: r.last.Changed, Began: r.last.Began, Restored: true}
		if err := r.fleet.Folder.Backup().SaveLast(own); err != nil {
			return f, err
		}
	}
	notes, err := r.store.moveStore(ctx)
	if err != nil {
		return f, err
	}
	p.Notes = append(p.Notes, notes...)
	f, err = r.inspect(ctx, &p)
	if err != nil {
		return f, err
	}
	// The restored generation must also exceed the one on each machine. An earlier, abandoned restore may
	// have used a generation that no backup records.
	for _, m := range f.Machines {
		r.progress.Ticket.Above = max(r.progress.Ticket.Above, m.State.Generation)
	}
	p.Notes = append(p.Notes, r.authorityNotes(ctx, f.Machines)...)
	if r.last != nil && r.last.Complete {
		f.Occupied = slices.DeleteFunc(slices.Clone(r.fleet.Folder.DeployHosts), func(host string) bool {
			return len(r.progress.Volumes[r.fleet.HostName(host)]) == 0
		})
	}
	f.Summary, f.SuccessorNotes = p, map[string][]string{}
	for _, m := range f.Machines {
		f.SuccessorNotes[m.Host] = r.fleet.Folder.SuccessorNotes(m.Host)
	}
	return f, nil
}

// inspect updates the temporary copy of the fleet's folder to use the new machines and the new
// database. It then inspects those machines and that database.
func (r *Restore) inspect(ctx context.Context, p *Summary) (f facts, err error) {
	r.renewAdmin()
	f = facts{Replaced: r.opts.Replace, Answering: r.fleet.Answering(ctx, r.fleet.Folder.Hosts)}
	if r.opts.Binary == "" {
		f.Platform = p.Platform
	}
	if err := r.replaceMachines(p); err != nil {
		return f, err
	}
	if daemons := r.fleet.Folder.Hosts; r.opts.OnThisServer && len(daemons) == 1 {
		// Only note a failure to identify this machine as the daemon's server. The restore may still reach that server over ssh.
		if err := r.claimServerName(ctx, p); err != nil {
			p.Notes = append(p.Notes, err.Error())
		}
		p.Firewall = r.fleet.Folder.MissingUfwRules(ctx)
	}
	if f.Facts, err = r.fleet.Observe(ctx, r.fleet.Folder.Machines()); err != nil {
		return f, err
	}
	var hosts []string
	for _, m := range f.Machines {
		if m.Has(setup.DeployHost) && m.Unreachable == "" {
			hosts = append(hosts, m.Host)
		}
	}
	r.progress.Volumes = r.fleet.Volumes(ctx, hosts)
	switch hasURL := r.opts.Database.Admin+r.opts.Database.Owner != ""; {
	case r.isDrill && !hasURL:
		return f, nil
	case r.isDrill:
	case r.usesPatroni():
		var survives bool
		if survives, f.NoDatabase = r.inspectPatroni(ctx, p); !survives {
			for i, m := range f.Machines {
				if r.cluster().Patroni.Machines[m.Host].IsValid() {
					f.Machines[i].State.Lacks = nil // The programs are installed together with Patroni.
				}
			}
			return f, nil
		}
	case !hasURL:
		return f, setup.ErrNoDatabase
	default:
		if err := forgetPatroni(r.fleet.Folder, p); err != nil {
			return f, err
		}
	}
	f.Database, f.NoDatabase = r.redirectDraft(ctx)
	p.Database = f.Database.String()
	r.progress.Database = p.Database
	if daemons := r.fleet.Folder.Hosts; f.Database.Local && (len(daemons) > 1 || !setup.IsThisMachine(ctx, daemons[0])) {
		p.Notes = append(p.Notes, "each daemon will look for PostgreSQL on its own machine")
	}
	return f, nil
}

// redirectDraft points the draft of the folder at the new database, and checks that the dump can be loaded there.
func (r *Restore) redirectDraft(ctx context.Context) (target setup.Target, err error) {
	err = r.database.Redirect(ctx, r.opts.Database, r.fleet.Folder.Dir, func(db setup.Target) error {
		target = db
		if err := r.source.snapshots.CheckServer(r.source.snapshot, db.Version); err != nil {
			return errRestore.Because("%v", err)
		}
		return nil
	})
	return target, err
}

// claimServerName records that the host name of the fleet's only daemon now means this machine. Local
// commands need that when the fleet moves to a new server, because DNS still points to the old one.
func (r *Restore) claimServerName(ctx context.Context, p *Summary) error {
	name := r.fleet.Folder.Hosts[0]
	moves := r.last != nil && r.last.Complete && len(r.opts.Replace) == 0
	if r.progress.StartedOver && setup.IsThisMachine(ctx, name) { // The first attempt has claimed the name.
		return nil
	}
	if !moves || net.ParseIP(name) != nil || installer.InstalledAs() != "" || setup.IsThisMachine(ctx, name) {
		return installer.ClaimName(ctx, name, r.fleet.Note)
	}
	if err := setup.RecordOwnName(ctx, name); err != nil {
		return err
	}
	r.borrowsName = true
	p.Notes = append(p.Notes, "this machine becomes "+name+"; the DNS may lead to the old server until the restore has finished")
	return nil
}

func (r *Restore) renewAdmin() {
	admin, err := r.fleet.Folder.Certificates().Admin()
	if admin.Due {
		err = r.fleet.Folder.Certificates().Renew(admin)
	}
	if err != nil {
		// Do not fail the restore, because the operator can renew the certificate once the fleet folder is restored.
		r.fleet.Note("the admin's certificate was not renewed: %v", err)
	}
}

func (r *Restore) replaceMachines(p *Summary) error {
	folder := r.fleet.Folder
	if err := checkReplacements(folder.Machines(), r.opts.Replace); err != nil {
		return err
	}
	settings, _ := os.ReadFile(filepath.Join(folder.Dir, "settings.ron")) // The error is ignored, because setup.Open has already read this file.
	for _, host := range slices.Sorted(maps.Keys(r.opts.Replace)) {
		for _, file := range folder.HostFiles().Overrides(host) {
			p.Notes = append(p.Notes, fmt.Sprintf("the edits of %s for %s are dropped; --folder-only still gives you that file", filepath.Base(file), host))
		}
		r.progress.Names[host] = folder.NameOf(host)
		if err := folder.Certificates().Retire(&r.progress, host, folder.Installed(host)...); err != nil {
			return err
		}
		if err := folder.Rename(host, r.opts.Replace[host]); err != nil {
			return err
		}
		if strings.Contains(string(settings), host) {
			p.Notes = append(p.Notes, "settings.ron still names "+host+"; point that name at the new machine, or correct it and run forgeyard fleet apply")
		}
	}
	return r.reopen(folder.Dir)
}

// prepareFolder replaces the retired identities in the restored fleet folder. It also records a new
// folder version, which makes all other copies of the folder outdated.
func (r *Restore) prepareFolder(decided restoration) error {
	folder := r.fleet.Folder
	r.progress.Empty = decided.Empty
	for _, host := range folder.Machines() {
		if err := folder.Certificates().Retire(&r.progress, host, decided.Retire[host]...); err != nil {
			return err
		}
	}
	if err := setup.AddVersion(folder.Dir, decided.Round); err != nil {
		return err
	}
	if err := folder.Tickets().Refound(); err != nil {
		return err
	}
	return r.reopen(folder.Dir)
}

func (r *Restore) reopen(dir string) (err error) {
	r.fleet.Folder, err = setup.OpenRestored(dir)
	return err
}
