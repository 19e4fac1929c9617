// Preparing a restore. Everything here happens in a scratch folder, so a refusal leaves nothing changed.

package installer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

const recoveryAdvice = "if the fleet is lost, bring it back with: forgeyard fleet restore RECOVERY-FILE; " +
	"if its database has survived, see: forgeyard cluster recover quorum --help"

var errRestore = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-006", Message: "the fleet cannot be restored", Hint: "fix the cause, and repeat the command",
}

// RestoreOptions are the operator's choices.
type RestoreOptions struct {
	Recovery  setup.Recovery
	Snapshot  string // "": the newest
	Database  setup.Database
	Replace   map[string]string // see setup.Progress
	Binary    string            // "": that of the snapshot
	Overwrite bool
}

// RestorePlan describes a snapshot, and what its restore would do.
type RestorePlan struct {
	Name       string              `json:"cluster_name"`
	Snapshot   model.FleetSnapshot `json:"snapshot"`
	Platform   string              `json:"platform"`
	PostgreSQL int                 `json:"postgresql"`
	Database   string              `json:"database,omitempty"`
	Machines   map[string]string   `json:"machines"` // what happens to each
	Notes      []string            `json:"notes,omitempty"`
}

// Restore brings a fleet back from its backup. Call Plan unless it Continues, then Run, and in any case Close.
type Restore struct {
	opts     RestoreOptions
	dir      string    // the fleet's folder
	in       Installer // of the copy in the scratch folder, until Run has moved that copy to dir
	scratch  *os.File  // it is locked
	snapshot fleetbackup.Snapshot
	progress setup.Progress
}

// NewRestore makes a scratch folder beside the installer's folder, which need not exist.
func NewRestore(in Installer, opts RestoreOptions) (r *Restore, err error) {
	r = &Restore{opts: opts, dir: in.Dir, in: in}
	scratch := in.Dir + ".restoring"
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
	return r, nil
}

// Close deletes the scratch folder.
func (r *Restore) Close() error {
	return errors.Join(os.RemoveAll(r.scratch.Name()), r.scratch.Close())
}

// Continues reports whether the folder has a restore that was confirmed and has not finished.
func (r *Restore) Continues() bool { return r.progress.Snapshot.ID != "" }

func (r *Restore) fetch(ctx context.Context, id string) (err error) {
	r.in.Note("reading the snapshot from %s", r.opts.Recovery.Address)
	r.snapshot, err = r.opts.Recovery.Fetch(ctx, r.opts.Recovery.Cluster, id, r.scratch.Name())
	return r.explain(ctx, err)
}

func (r *Restore) fetchStore(ctx context.Context, rehash bool) (string, error) {
	if r.in.Store() != "" {
		r.in.Note("reading the artifact store")
	}
	dir, err := r.snapshot.FetchStore(ctx, rehash)
	return dir, r.explain(ctx, err)
}

// explain adds the next step to a failure of reading the snapshot.
func (r *Restore) explain(ctx context.Context, err error) error {
	switch {
	case err == nil, ctx.Err() != nil:
		return ctx.Err()
	case r.snapshot.Others != "":
		return errRestore.Because("%v", err).Hinted("fix the cause, or name one of these with --snapshot: %s", r.snapshot.Others)
	}
	return errRestore.Because("%v", err).Hinted("fix the cause; --secrets FILE gives new keys for the bucket, and --repository its new address")
}

// unpack reads the snapshot, except for its store, and opens its folder.
func (r *Restore) unpack(ctx context.Context) (p RestorePlan, err error) {
	if err := r.fetch(ctx, r.opts.Snapshot); err != nil {
		return p, err
	}
	s := r.snapshot
	state, err := fsm.DecodeSnapshot(s.Raft)
	if err != nil {
		return p, errRestore.Wrap(err, "this program cannot read the snapshot %s", s.ID).Hinted("use Forgeyard %s or later", s.Build)
	}
	s.Binary = cmp.Or(r.opts.Binary, s.Binary)
	if r.in.Fleet, err = r.opts.Recovery.Unpack(s, filepath.Join(r.scratch.Name(), "fleet")); err != nil {
		return p, err
	}
	p = RestorePlan{Name: state.View().ClusterName, Snapshot: s.FleetSnapshot, Platform: s.Platform, PostgreSQL: s.PostgreSQL, Machines: map[string]string{}}
	for _, host := range r.in.Machines() {
		p.Machines[host] = "is one of " + strings.NewReplacer("[", "", "]", "", " ", ", ").Replace(fmt.Sprint(r.in.Installed(host)))
	}
	if r.in.Store() == "" {
		p.Notes = append(p.Notes, "the artifact store is not a directory, so it is not in the snapshot")
	}
	if m := state.View().Maintenance; m != fsm.Normal {
		p.Notes = append(p.Notes, fmt.Sprintf("the fleet was in maintenance (%s), and stays so after a restore", m))
	}
	return p, nil
}

// unpackUnlessInDoubt is like unpack, but takes a snapshot that may lack data only if the operator has named that snapshot.
func (r *Restore) unpackUnlessInDoubt(ctx context.Context) (RestorePlan, error) {
	p, err := r.unpack(ctx)
	loss, earlier := r.snapshot.Loss()
	if err != nil || loss == "" {
		return p, err
	}
	if r.opts.Snapshot == "" {
		return p, errRestore.Because("the newest snapshot, %s, may lack data: %s", r.snapshot.ID, loss).
			Hinted("take the last one before the loss with --snapshot %s, or the newest anyway with --snapshot %s", cmp.Or(earlier, "ID"), r.snapshot.ID)
	}
	p.Notes = append(p.Notes, "the snapshot may lack data: "+loss)
	return p, nil
}

// Verify reads and verifies the whole snapshot.
func (r *Restore) Verify(ctx context.Context) (RestorePlan, error) {
	p, err := r.unpackUnlessInDoubt(ctx)
	if err == nil {
		_, err = r.fetchStore(ctx, true)
	}
	return p, err
}

// FolderOnly brings back the folder of a fleet that still runs.
func (r *Restore) FolderOnly(ctx context.Context) (RestorePlan, error) {
	if _, err := os.Lstat(r.dir); !errors.Is(err, fs.ErrNotExist) {
		return RestorePlan{}, errRestore.Because("%s exists", r.dir).Hinted("name a new folder with --dir")
	}
	p, err := r.unpack(ctx)
	if err != nil {
		return p, err
	}
	return p, r.placeFolder()
}

// Plan makes all checks that can refuse the restore, except those of the snapshot's store.
func (r *Restore) Plan(ctx context.Context) (p RestorePlan, err error) {
	if entries, _ := os.ReadDir(r.dir); len(entries) > 0 && !r.opts.Recovery.Holds(r.dir) {
		return p, errRestore.Because("%s exists, and is not this fleet's folder", r.dir).Hinted("name a new folder with --dir")
	}
	if p, err = r.unpackUnlessInDoubt(ctx); err != nil {
		return p, err
	}
	s := r.snapshot
	r.progress = setup.Progress{Snapshot: s.FleetSnapshot, Replaced: r.opts.Replace, Ticket: &firststart.Restoring{
		State: s.Raft, Above: s.Generation, Detail: fmt.Sprintf("from the snapshot %s of %s", s.ID, s.Time.Format(time.RFC3339)),
	}}
	for _, step := range []func(context.Context, *RestorePlan) error{r.refuseLiving, r.replaceMachines, r.planMachines, r.planDatabase} {
		if err := step(ctx, &p); err != nil {
			return p, err
		}
	}
	return p, nil
}

func errLiving(host string) error {
	return errRestore.Because("the fleet is alive: its daemon on %s is running", host).
		Hinted("for a drill add --dry-run, and for a lost folder --folder-only; to replace the fleet, first run on each daemon: systemctl stop forgeyard")
}

// refuseLiving asks the daemons under their old names. A refusal is an answer too, because the snapshot's admin may have been revoked.
func (r *Restore) refuseLiving(ctx context.Context, _ *RestorePlan) error {
	if admin, err := r.in.Certificates().Admin(); err != nil || admin.Due {
		if err := cmp.Or(err, r.in.Certificates().Renew(admin)); err != nil {
			r.in.Note("the admin's certificate was not renewed: %v", err) // after the confirmation there is a folder in which to fix that
		}
	}
	return r.refuseAnswers(ctx, r.in.Hosts)
}

func (r *Restore) refuseAnswers(ctx context.Context, hosts []string) error {
	var asking errgroup.Group
	for _, host := range hosts {
		asking.Go(func() error {
			_, err := call(ctx, r.in, []string{host}, (*client.Client).Versions)
			if refused := (*client.Error)(nil); err == nil || errors.As(err, &refused) && refused.Status != 0 {
				return errLiving(host)
			}
			return ctx.Err()
		})
	}
	return asking.Wait()
}

func (r *Restore) reopen(dir string) (err error) {
	r.in.Fleet, err = setup.OpenRestored(dir)
	return err
}

func (r *Restore) replaceMachines(_ context.Context, p *RestorePlan) error {
	machines := r.in.Machines()
	settings, _ := os.ReadFile(filepath.Join(r.in.Dir, "settings.ron")) // Open has read it
	for _, host := range slices.Sorted(maps.Keys(r.opts.Replace)) {
		name := r.opts.Replace[host]
		if !slices.Contains(machines, host) || slices.Contains(machines, name) {
			return errRestore.Because("--replace %s=%s needs a machine of the fleet and a new name; the fleet has %s", host, name, strings.Join(machines, ", "))
		}
		for _, file := range r.in.HostFiles().Overrides(host) {
			p.Notes = append(p.Notes, fmt.Sprintf("the edits of %s for %s are dropped; --folder-only still gives you that file", filepath.Base(file), host))
		}
		if err := cmp.Or(r.in.Certificates().Retire(&r.progress, host, r.in.Installed(host)...), r.in.Rename(host, name)); err != nil {
			return err
		}
		if p.Machines[host] = "leaves the fleet"; name != "" {
			p.Machines[host] = "is replaced by " + name
		}
		if strings.Contains(string(settings), host) {
			p.Notes = append(p.Notes, "settings.ron still names "+host+"; correct it afterwards, and run forgeyard fleet apply")
		}
	}
	return r.reopen(r.in.Dir)
}

// planMachines gives every daemon a new identity, and every empty machine new certificates, because the lost machines may return.
func (r *Restore) planMachines(ctx context.Context, p *RestorePlan) error {
	found, err := r.in.Plan(ctx, r.in.Machines(), true)
	if err != nil {
		return err
	}
	for _, h := range found.Hosts {
		var retired []setup.Role
		isSuccessor := slices.Contains(slices.Collect(maps.Values(r.opts.Replace)), h.Host)
		switch isDaemon := r.in.Has(h.Host, setup.Daemon); {
		case !h.reached() && !isDaemon && !isSuccessor:
			p.Machines[h.Host] = "does not answer, and is left out"
		case h.Problem != "":
			cause, _, _ := strings.Cut(h.Problem, ". ") // the advice is for fleet apply
			refusal := errRestore.Because("%s: %s; nothing was changed", h.Host, cause)
			if isSuccessor {
				return refusal
			}
			return refusal.Hinted("point that name at a new machine, or add --replace %s=NEW; with nothing after = the machine is left out", h.Host)
		case h.state.is("running", setup.DaemonUnit):
			return errLiving(h.Host)
		case h.New && r.opts.Binary == "" && !h.state.facts["platform "+p.Platform]:
			return errRestore.Because("%s cannot run the snapshot's binary for %s", h.Host, p.Platform).Hinted("name one that it can run with --binary")
		case h.New:
			p.Machines[h.Host], retired, r.progress.Empty = "is empty, and will be installed", r.in.Installed(h.Host), append(r.progress.Empty, h.Host)
		case isDaemon:
			p.Machines[h.Host], retired = "has survived; its daemon's state is set aside", []setup.Role{setup.Daemon}
		default:
			p.Machines[h.Host] = "has survived, and connects again"
		}
		if !isSuccessor { // a successor's certificates are new
			err = cmp.Or(err, r.in.Certificates().Retire(&r.progress, h.Host, retired...))
		}
		notes := r.in.backupNotes(ctx, h)
		if h.New {
			notes = append(notes, r.in.SuccessorNotes(h.Host)...)
		}
		for _, note := range notes {
			p.Notes = append(p.Notes, h.Host+": "+note)
		}
	}
	return cmp.Or(err, r.in.Tickets().Refound(), r.reopen(r.in.Dir))
}

func (r *Restore) planDatabase(ctx context.Context, p *RestorePlan) error {
	return r.opts.Database.Redirect(ctx, r.in.Dir, func(db setup.Target) error {
		if p.Database, r.progress.Database = db.String(), db.String(); db.Tables > 0 {
			return errNotEmpty(db)
		}
		if err := r.snapshot.CheckServer(db.Version); err != nil {
			return errRestore.Because("%v", err)
		}
		if db.Local && (len(r.in.Hosts) > 1 || !setup.IsThisMachine(ctx, r.in.Hosts[0])) {
			p.Notes = append(p.Notes, "each daemon will look for PostgreSQL on its own machine")
		}
		return nil
	})
}

func errNotEmpty(db setup.Target) error {
	return errRestore.Because("the database %s is not empty; nothing was changed", db).
		Hinted("name a new one with --database; if it has the fleet's newest data, see instead: forgeyard cluster recover quorum --help")
}
