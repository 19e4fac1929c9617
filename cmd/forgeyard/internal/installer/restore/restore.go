// Package restore implements forgeyard fleet restore, which brings a lost or moved fleet back from its backup.
package restore

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"syscall"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Options are the operator's choices.
type Options struct {
	Recovery      setup.Recovery
	OtherPassword string // OtherPassword is tried if the recovery file's password does not open the repository.
	Snapshot      string // Snapshot defaults to the newest one.
	Database      setup.Database
	Store         string            // Store is the new URL of the artifact store (cas.url). It defaults to the one in the backup.
	Replace       map[string]string // maps old machine names to new ones; see setup.Progress
	Binary        string            // Binary defaults to the one in the backup, or to this program below the floor.
	// OnThisServer means that the fleet's daemon should run on this machine, because the database does.
	OnThisServer bool
	// Private is the network of Patroni's new machines. It defaults to that of the old ones.
	Private netip.Prefix
	Data    bool // Data is set to restore the environments as well.
	// StartOver gives up an unfinished restore if there is a newer snapshot, or if Snapshot names another one.
	StartOver bool
	Apply     apply.Options
}

// Summary describes a backup of the fleet, and what restoring it would do.
type Summary struct {
	Name       string              `json:"cluster_name"`
	Snapshot   model.FleetSnapshot `json:"snapshot"`
	Platform   string              `json:"platform"`
	PostgreSQL int                 `json:"postgresql"`
	Database   string              `json:"database,omitempty"`
	Machines   map[string]string   `json:"machines"` // Machines describes what happens to each machine.
	Notes      []string            `json:"notes,omitempty"`
	Firewall   []string            `json:"firewall,omitempty"` // Firewall lists the commands that add the rules which this server's ufw lacks.
}

// Restore restores a fleet from its backup. Call Run, Drill or FolderOnly, and always Close.
type Restore struct {
	opts     Options
	dir      string          // dir is the final path of the fleet's folder.
	fleet    installer.Fleet // The fleet's folder is a draft in the scratch folder until the step place-folder.
	database Database
	source   *source
	store    *store
	scratch  *os.File // scratch is the open, locked scratch folder.

	wanted   string            // wanted is the id of the snapshot to read, or "" for the newest.
	last     *setup.LastBackup // last is the record of a planned move that was found in the backed-up fleet folder, or nil.
	progress setup.Progress
	outcome  Outcome
	// namesServer is true if the operator has named a PostgreSQL server other than this machine's.
	namesServer bool
	isDrill     bool
	// borrowsName is true if this command has recorded the old server's name as an alias of this machine.
	borrowsName bool
}

// New returns a Restore, and creates its temporary folder next to the fleet's folder. The fleet's folder need not exist.
func New(fleet installer.Fleet, database Database, snapshots Snapshots, opts Options) (r *Restore, err error) {
	fleet.UseThisFolder = true // Use the fleet's folder from the backup, even if surviving machines have newer changes.
	r = &Restore{opts: opts, wanted: opts.Snapshot, dir: fleet.Folder.Dir, fleet: fleet, database: database, outcome: Outcome{Commands: []string{}}}
	r.namesServer = opts.Database.Admin+opts.Database.Owner != "" && !opts.OnThisServer
	scratch := fleet.Folder.Dir + ".restoring"
	if err = os.MkdirAll(scratch, 0o700); err == nil {
		r.scratch, err = os.Open(scratch)
	}
	if err != nil {
		return nil, errRestore.Wrap(err, "").Hinted("run the command in a folder of your own that has room for the snapshot")
	}
	if errors.Is(syscall.Flock(int(r.scratch.Fd()), syscall.LOCK_EX|syscall.LOCK_NB), syscall.EWOULDBLOCK) {
		return nil, errors.Join(errRestore.Because("another restore is using %s", scratch), r.scratch.Close())
	}
	if r.progress, err = setup.ReadProgress(r.dir); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	r.source = &source{snapshots: snapshots, recovery: opts.Recovery, otherPassword: opts.OtherPassword, dir: scratch, note: fleet.Note}
	r.store = &store{fleet: &r.fleet, source: r.source, outcome: &r.outcome, url: opts.Store}
	return r, nil
}

// Close deletes the scratch folder. If the restore has not begun, it also stops treating the old server's host name as this machine.
func (r *Restore) Close() (err error) {
	if r.borrowsName && r.fleet.Folder.Dir != r.dir {
		err = setup.ForgetOwnName(context.Background())
	}
	return errors.Join(err, os.RemoveAll(r.scratch.Name()), r.scratch.Close())
}

// DaemonsRun reports whether the restore has progressed far enough for the daemons to be running.
func (r *Restore) DaemonsRun() bool {
	return r.fleet.Folder.Dir == r.dir && (r.progress.Phase == setup.DaemonsRun || r.progress.Phase == setup.AwaitsData)
}

// Run restores the fleet once confirm has accepted the plan, or continues a restore that was confirmed earlier.
// It passes the outcome to report, and only then deletes the saved progress.
func (r *Restore) Run(ctx context.Context, confirm func(Summary) error, report func(Outcome) error) error {
	failure := r.run(ctx, confirm)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case !r.outcome.listed:
		return failure
	}
	r.outcome.Finished = failure == nil
	if err := report(r.outcome); err != nil {
		return err
	}
	if failure != nil {
		return failure
	}
	if r.outcome.Missing != nil { // Keep the progress, so that the command can still be repeated with --data.
		return r.reach(setup.AwaitsData)
	}
	return r.fleet.Folder.Backup().EndRestore()
}

// run chooses the operations from the recorded progress.
func (r *Restore) run(ctx context.Context, confirm func(Summary) error) error {
	if r.progress.Phase == setup.NotBegun {
		if r.opts.StartOver {
			r.fleet.Note("note: no restore is unfinished here, so --start-over has no effect; " +
				"after one that has finished, the next needs another, empty machine")
		}
		return r.beginning(confirm).Run(ctx)
	}
	a, err := r.observeAttempt(ctx)
	if err != nil {
		return err
	}
	snapshot, startsOver := a.startsOver()
	if !startsOver {
		return r.continuing(a).Run(ctx)
	}
	r.wanted = snapshot
	if len(r.opts.Replace) == 0 {
		r.opts.Replace = r.progress.Replaced
	}
	if err := r.abandoning(a, confirm).Run(ctx); err != nil {
		return err
	}
	return r.beginning(func(s Summary) error { // The operator has just confirmed this snapshot.
		for _, note := range s.Notes {
			r.fleet.Note("note: %s", note)
		}
		return nil
	}).Run(ctx)
}

// beginning returns the operation of a new restore. Its lock is that of the scratch folder, which New has taken.
func (r *Restore) beginning(confirm func(Summary) error) operation.Operation[facts, restoration] {
	return operation.Operation[facts, restoration]{
		Observe: func(ctx context.Context) (facts, error) {
			if entries, _ := os.ReadDir(r.dir); len(entries) > 0 && !r.source.recovery.Holds(r.dir) {
				return facts{}, errRestore.Because("%s exists, and is not this fleet's folder", r.dir).Hinted("name a new folder with --dir")
			}
			return r.observe(ctx)
		},
		Plan:    decide,
		Confirm: func(_ context.Context, p restoration) error { return confirm(p.Summary) },
		Steps: func(p restoration) []operation.Step {
			prepare := operation.Step{Name: "prepare-folder", Do: func(context.Context) error { return r.prepareFolder(p) }}
			return append([]operation.Step{prepare}, r.remainingSteps()...)
		},
		Note: r.fleet.Note,
	}
}

// Drill rehearses a restore: it makes the plan, and verifies the whole snapshot. If it has the login of a PostgreSQL administrator, it also loads the dump
// into a scratch database.
func (r *Restore) Drill(ctx context.Context) (Summary, error) {
	r.isDrill = true
	f, err := r.observe(ctx)
	if err != nil {
		return Summary{}, err
	}
	f.Drill = true
	decided, err := decide(f)
	if err == nil {
		err = r.prepareFolder(decided)
	}
	p := decided.Summary
	if err != nil {
		return p, err
	}
	if _, err := r.source.fetchStore(ctx, true); err != nil {
		return p, err
	}
	notes, err := r.store.checkLiveReleases(ctx)
	if err != nil {
		return p, err
	}
	p.Notes = append(p.Notes, notes...)
	if r.opts.Database.Admin == "" {
		p.Notes = append(p.Notes, "the dump was not loaded; add --postgres to try it in a scratch database")
		return p, nil
	}
	r.fleet.Note("loading the dump into a scratch database")
	p.Notes = append(p.Notes, "the dump was loaded into a scratch database, and the daemons' role could use it")
	return p, r.database.Rehearse(ctx, r.opts.Database, r.fleet.Folder.Dir, r.source.snapshot)
}

// FolderOnly restores only the fleet's folder, for a fleet that is still running.
func (r *Restore) FolderOnly(ctx context.Context) (Summary, error) {
	if _, err := os.Lstat(r.dir); !errors.Is(err, fs.ErrNotExist) {
		return Summary{}, errRestore.Because("%s exists", r.dir).Hinted("name a new folder with --dir")
	}
	p, err := r.unpack(ctx)
	if err != nil {
		return p, err
	}
	return p, r.placeFolder()
}
