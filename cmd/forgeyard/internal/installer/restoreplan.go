// This file prepares a restore. Everything here happens in a scratch folder, so a refusal leaves nothing changed.

package installer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// firstIncompatibleDump is the first version of pg_dump whose dumps older servers refuse.
const firstIncompatibleDump = 17

// RestoreOptions are the operator's choices.
type RestoreOptions struct {
	Recovery      setup.Recovery
	OtherPassword string // OtherPassword is tried if the recovery file's password does not open the repository.
	Snapshot      string // Snapshot defaults to the newest one.
	Database      setup.Database
	Store         string            // Store is the new URL of the artifact store (cas.url). It defaults to the one in the backup.
	Replace       map[string]string // maps old machine names to new ones; see setup.Progress
	Binary        string            // Binary defaults to the forgeyard binary in the backup.
	// OnThisServer means that the fleet's daemon should run on this machine, because the database does.
	OnThisServer bool
	Data         bool // Data is set to restore the environments as well.
}

// RestorePlan describes a backup of the fleet, and what restoring it would do.
type RestorePlan struct {
	Name       string              `json:"cluster_name"`
	Snapshot   model.FleetSnapshot `json:"snapshot"`
	Platform   string              `json:"platform"`
	PostgreSQL int                 `json:"postgresql"`
	Database   string              `json:"database,omitempty"`
	Machines   map[string]string   `json:"machines"` // Machines describes what happens to each machine.
	Notes      []string            `json:"notes,omitempty"`
}

// Restore restores a fleet from its backup. Call Plan, then Run, and always Close. Skip Plan if
// Continues reports that an interrupted restore is being resumed.
type Restore struct {
	opts     RestoreOptions
	dir      string    // the fleet's folder
	in       Installer // This Installer works on a temporary copy of the fleet folder, until Restore.Run moves that copy to its final path.
	scratch  *os.File  // scratch is the open, locked scratch folder.
	snapshot fleetbackup.Snapshot
	last     *setup.LastBackup // last is the record of a planned move that was found in the backed-up fleet folder, or nil.
	progress setup.Progress
	began    setup.Phase // began is the phase of the restore when this command started.
	store    string      // the folder with the snapshot's artifact store
	outcome  Restored
	// borrowsName is true if this command has recorded the old server's name as an alias of this machine.
	borrowsName bool
}

// NewRestore returns a Restore, and creates its temporary folder next to the fleet's folder. The fleet's folder need not exist.
func NewRestore(in Installer, opts RestoreOptions) (r *Restore, err error) {
	in.UseThisFolder = true // Use the fleet's folder from the backup, even if surviving machines have newer changes.
	r = &Restore{opts: opts, dir: in.Folder.Dir, in: in}
	scratch := in.Folder.Dir + ".restoring"
	if err = os.MkdirAll(scratch, 0o700); err == nil {
		r.scratch, err = os.Open(scratch)
	}
	if err != nil {
		return nil, plan.ErrRestore.Wrap(err, "").Hinted("run the command in a folder of your own that has room for the snapshot")
	}
	if errors.Is(syscall.Flock(int(r.scratch.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		return nil, errors.Join(plan.ErrRestore.Because("another restore is using %s", scratch), r.scratch.Close())
	}
	if r.progress, err = setup.ReadProgress(r.dir); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	r.began = r.progress.Phase()
	return r, nil
}

// Close deletes the scratch folder. If the restore has not begun, it also stops treating the old server's host name as this machine.
func (r *Restore) Close() (err error) {
	if r.borrowsName && r.in.Folder.Dir != r.dir {
		err = setup.ForgetOwnName(context.Background())
	}
	return errors.Join(err, os.RemoveAll(r.scratch.Name()), r.scratch.Close())
}

// DaemonsRun reports whether the restore has progressed far enough for the daemons to be running.
func (r *Restore) DaemonsRun() bool {
	return r.in.Folder.Dir == r.dir && r.progress.Phase() == setup.DaemonsRun
}

// Continues reports whether the folder has a restore that was confirmed and has not finished.
func (r *Restore) Continues() bool { return r.began != setup.NotBegun }

func (r *Restore) fetch(ctx context.Context, id string) (err error) {
	r.in.Note("reading the snapshot from %s", r.opts.Recovery.Address)
	r.snapshot, err = r.in.Snapshots.Fetch(ctx, r.opts.Recovery, id, r.scratch.Name())
	if errors.Is(err, fleetbackup.ErrPassword) && r.opts.OtherPassword != "" {
		r.opts.Recovery = r.opts.Recovery.WithPassword(r.opts.OtherPassword)
		r.snapshot, err = r.in.Snapshots.Fetch(ctx, r.opts.Recovery, id, r.scratch.Name())
	}
	return r.explain(ctx, err)
}

func (r *Restore) fetchStore(ctx context.Context, rehash bool) (string, error) {
	if r.snapshot.HasStore() {
		r.in.Note("reading the artifact store")
	}
	dir, err := r.in.Snapshots.FetchStore(ctx, r.snapshot, rehash)
	return dir, r.explain(ctx, err)
}

// explain adds advice to an error from reading the snapshot.
func (r *Restore) explain(ctx context.Context, err error) error {
	switch {
	case err == nil, ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, fleetbackup.ErrForked):
		return plan.ErrRestore.Because("%v", err).
			Hinted("choose one with --snapshot ID; if the real fleet still runs, mark its snapshots as the valid ones: forgeyard fleet backup --accept")
	case r.snapshot.Others != "":
		return plan.ErrRestore.Because("%v", err).Hinted("fix the cause, or name one of these with --snapshot: %s", r.snapshot.Others)
	}
	return plan.ErrRestore.Because("%v", err).Hinted("fix the cause; --secrets FILE gives new keys for the bucket, and --repository its new address")
}

// unpack fetches the fleet's backup, without the artifact store, and opens the copy of the fleet's folder that it contains.
func (r *Restore) unpack(ctx context.Context) (p RestorePlan, err error) {
	if err := r.fetch(ctx, r.opts.Snapshot); err != nil {
		return p, err
	}
	s := r.snapshot
	state, err := fsm.DecodeSnapshot(s.Raft)
	if err != nil {
		return p, plan.ErrRestore.Wrap(err, "this program cannot read the snapshot %s", s.ID).Hinted("use Forgeyard %s or later", s.Build)
	}
	s.Binary = cmp.Or(r.opts.Binary, s.Binary)
	if r.in.Folder, err = r.opts.Recovery.Unpack(s, filepath.Join(r.scratch.Name(), "fleet")); err != nil {
		return p, err
	}
	p = RestorePlan{Name: state.View().ClusterName, Snapshot: s.FleetSnapshot, Platform: s.Platform, PostgreSQL: s.PostgreSQL, Machines: map[string]string{}}
	for _, host := range r.in.Folder.Machines() {
		p.Machines[host] = "is one of " + strings.NewReplacer("[", "", "]", "", " ", ", ").Replace(fmt.Sprint(r.in.Folder.Installed(host)))
	}
	if r.in.Folder.Store() == "" {
		p.Notes = append(p.Notes, "the artifact store is not a directory, so it is not in the snapshot")
	}
	if s.PostgreSQL >= firstIncompatibleDump {
		p.Notes = append(p.Notes,
			fmt.Sprintf("pg_dump %d has written the dump, so it does not load into PostgreSQL %d or older", s.PostgreSQL, firstIncompatibleDump-1))
	}
	if r.last, err = setup.ReadLastBackup(r.in.Folder.Dir); err != nil {
		return p, err
	}
	if r.last != nil && r.last.Complete {
		p.Notes = append(p.Notes, "this is the final backup before a planned move, so it lacks no write")
	} else if m := state.View().Maintenance; m != fsm.Normal && r.last == nil {
		p.Notes = append(p.Notes, fmt.Sprintf("the fleet was in maintenance (%s), and stays so after a restore", m))
	}
	return p, nil
}

// unpackUnlessInDoubt is like unpack, but refuses a snapshot that may be missing data, unless the operator has named it explicitly.
func (r *Restore) unpackUnlessInDoubt(ctx context.Context) (RestorePlan, error) {
	p, err := r.unpack(ctx)
	loss, earlier := r.snapshot.Loss()
	if err != nil || loss == "" {
		return p, err
	}
	if r.opts.Snapshot == "" {
		return p, plan.ErrRestore.Because("the newest snapshot, %s, may lack data: %s", r.snapshot.ID, loss).
			Hinted("take the last one before the loss with --snapshot %s, or the newest anyway with --snapshot %s", cmp.Or(earlier, "ID"), r.snapshot.ID)
	}
	p.Notes = append(p.Notes, "the snapshot may lack data: "+loss)
	return p, nil
}

// Drill rehearses a restore: it makes the plan, and verifies the whole snapshot. If it has the login of a PostgreSQL administrator, it also loads the dump
// into a scratch database.
func (r *Restore) Drill(ctx context.Context) (RestorePlan, error) {
	p, err := r.decide(ctx, true)
	if err != nil {
		return p, err
	}
	if _, err := r.fetchStore(ctx, true); err != nil {
		return p, err
	}
	notes, err := r.checkLiveReleases(ctx)
	if err != nil {
		return p, err
	}
	p.Notes = append(p.Notes, notes...)
	if r.opts.Database.Admin == "" {
		p.Notes = append(p.Notes, "the dump was not loaded; add --postgres to try it in a scratch database")
		return p, nil
	}
	r.in.Note("loading the dump into a scratch database")
	p.Notes = append(p.Notes, "the dump was loaded into a scratch database, and the daemons' role could use it")
	return p, r.in.Database.Rehearse(ctx, r.opts.Database, r.in.Folder.Dir, r.snapshot)
}

// FolderOnly restores only the fleet's folder, for a fleet that is still running.
func (r *Restore) FolderOnly(ctx context.Context) (RestorePlan, error) {
	if _, err := os.Lstat(r.dir); !errors.Is(err, fs.ErrNotExist) {
		return RestorePlan{}, plan.ErrRestore.Because("%s exists", r.dir).Hinted("name a new folder with --dir")
	}
	p, err := r.unpack(ctx)
	if err != nil {
		return p, err
	}
	return p, r.placeFolder()
}

// Plan runs every check that can reject the restore, except the checks of the backed-up artifact store.
func (r *Restore) Plan(ctx context.Context) (p RestorePlan, err error) {
	if entries, _ := os.ReadDir(r.dir); len(entries) > 0 && !r.opts.Recovery.Holds(r.dir) {
		return p, plan.ErrRestore.Because("%s exists, and is not this fleet's folder", r.dir).Hinted("name a new folder with --dir")
	}
	return r.decide(ctx, false)
}

func (r *Restore) decide(ctx context.Context, drill bool) (p RestorePlan, err error) {
	if p, err = r.unpackUnlessInDoubt(ctx); err != nil {
		return p, err
	}
	s := r.snapshot
	r.progress = setup.Progress{Snapshot: s.FleetSnapshot, Replaced: r.opts.Replace, Names: map[string]string{}, Ticket: &firststart.Restoring{
		State: s.Raft, Above: s.Generation, Detail: fmt.Sprintf("from the snapshot %s of %s", s.ID, s.Time.Format(time.RFC3339)),
	}}
	if r.progress.Move = r.last; r.last != nil {
		own := setup.LastBackup{Stopped: r.last.Stopped, Closed: r.last.Closed, Changed: r.last.Changed, Restored: true}
		if err := r.in.Folder.Backup().SaveLast(own); err != nil {
			return p, err
		}
	}
	notes, err := r.moveStore(ctx)
	if err != nil {
		return p, err
	}
	p.Notes = append(p.Notes, notes...)
	facts, err := r.observe(ctx, &p)
	if err != nil {
		return p, err
	}
	// The restored generation must also exceed the one on each machine. An earlier, abandoned restore may
	// have used a generation that no backup records.
	for _, m := range facts.Machines {
		r.progress.Ticket.Above = max(r.progress.Ticket.Above, m.State.Generation)
	}
	p.Notes = append(p.Notes, r.authorityNotes(ctx, facts.Machines)...)
	facts.Drill = drill
	if r.last != nil && r.last.Complete {
		facts.Occupied = slices.DeleteFunc(slices.Clone(r.in.Folder.DeployHosts), func(host string) bool {
			return len(r.progress.Volumes[r.in.label(host)]) == 0
		})
	}
	decided, err := plan.Restore(facts)
	if err != nil {
		return p, err
	}
	maps.Copy(p.Machines, decided.Machines)
	p.Notes = append(p.Notes, decided.Notes...)
	for _, host := range decided.Empty {
		for _, note := range r.in.Folder.SuccessorNotes(host) {
			p.Notes = append(p.Notes, host+": "+note)
		}
	}
	return p, r.prepareFolder(decided, facts.NextRound())
}

// observe updates the temporary copy of the fleet's folder to use the new machines and the new
// database. It then inspects those machines and that database.
func (r *Restore) observe(ctx context.Context, p *RestorePlan) (f plan.RestoreFacts, err error) {
	r.renewAdmin()
	f = plan.RestoreFacts{Replaced: r.opts.Replace, Answering: observer{r.in}.answering(ctx, r.in.Folder.Hosts)}
	if r.opts.Binary == "" {
		f.Platform = p.Platform
	}
	if err := r.replaceMachines(p); err != nil {
		return f, err
	}
	if daemons := r.in.Folder.Hosts; r.opts.OnThisServer && len(daemons) == 1 {
		// Only note a failure to identify this machine as the daemon's server. The restore may still reach that server over ssh.
		if err := r.claimServerName(ctx, p); err != nil {
			p.Notes = append(p.Notes, err.Error())
		}
	}
	if f.Facts, err = (observer{r.in}).facts(ctx, r.in.Folder.Machines()); err != nil {
		return f, err
	}
	var hosts []string
	for _, m := range f.Machines {
		if m.Has(setup.DeployHost) && m.Unreachable == "" {
			hosts = append(hosts, m.Host)
		}
	}
	r.progress.Volumes = observer{r.in}.volumes(ctx, hosts)
	if r.opts.Database.Admin+r.opts.Database.Owner == "" { // Only a restore drill may be run without a database URL.
		return f, nil
	}
	f.NoDatabase = r.in.Database.Redirect(ctx, r.opts.Database, r.in.Folder.Dir, func(db setup.Target) error {
		f.Database = db
		if err := r.in.Snapshots.CheckServer(r.snapshot, db.Version); err != nil {
			return plan.ErrRestore.Because("%v", err)
		}
		return nil
	})
	p.Database = f.Database.String()
	r.progress.Database = p.Database
	if daemons := r.in.Folder.Hosts; f.Database.Local && (len(daemons) > 1 || !setup.IsThisMachine(ctx, daemons[0])) {
		p.Notes = append(p.Notes, "each daemon will look for PostgreSQL on its own machine")
	}
	return f, nil
}

// claimServerName records that the host name of the fleet's only daemon now means this machine. Local
// commands need that when the fleet moves to a new server, because DNS still points to the old one.
func (r *Restore) claimServerName(ctx context.Context, p *RestorePlan) error {
	name := r.in.Folder.Hosts[0]
	moves := r.last != nil && r.last.Complete && len(r.opts.Replace) == 0
	if !moves || net.ParseIP(name) != nil || installedAs() != "" || setup.IsThisMachine(ctx, name) {
		return claimName(ctx, name, r.in.Note)
	}
	if err := setup.RecordOwnName(ctx, name); err != nil {
		return err
	}
	r.borrowsName = true
	p.Notes = append(p.Notes, "this machine becomes "+name+"; the DNS may lead to the old server until the restore has finished")
	return nil
}

func (r *Restore) renewAdmin() {
	admin, err := r.in.Folder.Certificates().Admin()
	if admin.Due {
		err = r.in.Folder.Certificates().Renew(admin)
	}
	if err != nil {
		// Do not fail the restore, because the operator can renew the certificate once the fleet folder is restored.
		r.in.Note("the admin's certificate was not renewed: %v", err)
	}
}

func (r *Restore) replaceMachines(p *RestorePlan) error {
	folder := r.in.Folder
	if err := plan.CheckReplacements(folder.Machines(), r.opts.Replace); err != nil {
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
func (r *Restore) prepareFolder(decided plan.Restoration, round int) error {
	folder := r.in.Folder
	r.progress.Empty = decided.Empty
	for _, host := range folder.Machines() {
		if err := folder.Certificates().Retire(&r.progress, host, decided.Retire[host]...); err != nil {
			return err
		}
	}
	if err := setup.AddVersion(folder.Dir, round); err != nil {
		return err
	}
	if err := folder.Tickets().Refound(); err != nil {
		return err
	}
	return r.reopen(folder.Dir)
}

func (r *Restore) reopen(dir string) (err error) {
	r.in.Folder, err = setup.OpenRestored(dir)
	return err
}
