// One attempt at a backup: its steps, and the rules for its success.

package fleetbackup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// The repository's address and credentials are one stored secret, so a rotation of keys covers them.
var credentialsScope = vault.Scope{Kind: "fleet", Name: "backup"}

const credentialsName = "repository"

var retention = restic.Keep{Last: 10, Hourly: 24, Daily: 14, Weekly: 8, Monthly: 6}

// attempt is a backup that holds the lease.
type attempt struct {
	*service
	row     row
	results results
}

// workDir has restic's cache, the folder state, and a link to the artifact store.
func (s *service) workDir() string { return filepath.Join(s.host.DataDir, "backup") }

// run returns an error if no snapshot is confirmed, and otherwise leaves any problem in the results.
func (a *attempt) run(ctx context.Context) error {
	repo, err := a.openRepository(ctx)
	if err != nil {
		return err
	}
	defer os.Remove(filepath.Join(a.workDir(), stateDir, dumpFile)) // the next attempt overwrites a leftover
	listed := tasks.Async(func() error { _, err := repo.List(ctx); return err })
	m, paths, err := a.gather(ctx)
	if err := cmp.Or(err, <-listed); err != nil {
		return err
	}
	size := measures{DumpBytes: m.Files[dumpFile].Size}
	if a.cfg.StoreDir != "" {
		lost, err := a.lostReleases(ctx)
		if err != nil {
			return err
		}
		size.LostReleases = lost.Count
	}
	if m.Loss = a.results.loss(size); m.Loss != "" {
		m.BeforeLoss = a.results.Baseline.Snapshot
	}
	if err := m.write(filepath.Join(a.workDir(), stateDir)); err != nil {
		return err
	}
	// After a repair of the repository, unchanged files may have to be stored again.
	taken, err := repo.Backup(ctx, restic.Contents{Paths: paths, Version: a.cfg.Build, Reread: a.row.Results.Damage != ""})
	if err != nil {
		return err
	}
	if size.Bytes = taken.Bytes; taken.Bytes < m.bytes()/100*99 { // restic rounds the size
		return fmt.Errorf("restic has succeeded, but the snapshot %s has only %d of %d bytes", taken.ShortID(), taken.Bytes, m.bytes())
	}
	return a.results.conclude(ctx, repo, a.row, taken, size)
}

// conclude confirms a snapshot, checks the repository if that is due, and deletes old snapshots unless anything is in doubt.
func (r *results) conclude(ctx context.Context, repo restic.Repository, claimed row, taken restic.Snapshot, size measures) error {
	unchecked := r.check(ctx, repo, claimed)
	doubt := cmp.Or(r.Damage, r.loss(size))
	policy := restic.Retention{Baseline: &cmp.Or(r.Baseline, &size).Bytes, Wait: doubt != "" || unchecked != nil, Fenced: true}
	if !claimed.KeepAll {
		policy.Keep = retention
	}
	outcome, err := restic.Conclude(ctx, repo, taken, policy)
	if len(outcome.Snapshots) == 0 {
		return err
	}
	r.list(outcome.Snapshots)
	if doubt = cmp.Or(doubt, outcome.Shrunk); doubt != "" {
		r.Problem = doubt + ". Snapshots are still taken, but none is deleted. If this state is right, run: forgeyard fleet backup --accept"
		return nil
	}
	size.Snapshot = taken.ShortID()
	r.Baseline = &size
	switch {
	case unchecked != nil:
		r.Problem = fmt.Sprintf("the snapshot %s is complete, but the check has not finished: %v", taken.ShortID(), unchecked)
	case errors.Is(err, restic.ErrAppendOnly):
		r.Problem = "the repository refuses to delete old snapshots; if it is append-only, repeat forgeyard fleet backup --init with --keep-all"
	case errors.Is(err, restic.ErrLocked): // the lock of a daemon that has died expires before the next backup
	case err != nil:
		r.Problem = err.Error()
	}
	return nil
}

// check verifies the repository when that is due, and records the verdict. It returns an error if there is no verdict.
func (r *results) check(ctx context.Context, repo restic.Repository, claimed row) error {
	r.CheckedAt = cmp.Or(r.CheckedAt, claimed.Now)
	if !claimed.Options.Check && !r.checkDue(claimed.Now) {
		return nil
	}
	mayWait := !claimed.Options.Check && claimed.Now.Sub(r.CheckedAt) < checkInterval+day
	switch err := repo.Check(ctx, claimed.Options.Check || r.Damage != ""); {
	case errors.Is(err, restic.ErrLocked) && mayWait:
	case errors.Is(err, restic.ErrDamaged):
		r.Damage, r.CheckedAt = err.Error(), claimed.Now
	case err == nil, errors.Is(err, restic.ErrNotFreed) && claimed.KeepAll:
		r.Damage, r.CheckedAt = "", claimed.Now
	default:
		return err
	}
	return nil
}

func (a *attempt) openRepository(ctx context.Context) (restic.Repository, error) {
	stored, err := a.vault.Newest(ctx, credentialsScope, []string{credentialsName})
	if err != nil {
		return nil, err
	}
	var repo Repository
	if json.Unmarshal([]byte(stored[credentialsName]), &repo) != nil {
		return nil, errors.New("the repository's credentials are lost; give them again: " + setUpCommand)
	}
	client, err := repo.client(&a.restic, a.workDir())
	client.Origin = restic.Origin{
		Fleet: a.host.Self.Cluster.String(), Generation: uint64(a.host.Coordination.View().Generation), Number: uint64(a.row.Attempt),
	}
	return fenced{client, client.Origin, func(ctx context.Context) error { return a.table.extend(ctx, a.row.Attempt, leaseTime) }}, err
}

// fenced is a repository that refuses a daemon which has been overtaken, by another attempt or by a restore of the fleet.
type fenced struct {
	restic.Repository
	origin restic.Origin
	renew  func(context.Context) error
}

func (f fenced) List(ctx context.Context) (restic.Listing, error) {
	l, err := f.Repository.List(ctx)
	later := func(s restic.Snapshot) bool {
		return s.Origin.Fleet == f.origin.Fleet && s.Origin.Generation > f.origin.Generation
	}
	if i := slices.IndexFunc(l.Complete, later); i >= 0 {
		return l, fmt.Errorf("a restored copy of this fleet has taken over the repository with the snapshot %s; "+
			"stop this fleet, or give it another repository: %s", l.Complete[i].ShortID(), setUpCommand)
	}
	return l, err
}

func (f fenced) Forget(ctx context.Context, snapshots []restic.Snapshot) error {
	if err := f.renew(ctx); err != nil {
		return err
	}
	return f.Repository.Forget(ctx, snapshots)
}

// exportState waits for a leader's confirmation, so that an election does not fail the backup.
func (a *attempt) exportState(ctx context.Context) (model.SnapshotExport, error) {
	const tries = 10 // of two seconds each
	for range tries {
		if export, err := a.cfg.Export(ctx); err != nil || export.Current {
			return export, err
		}
	}
	return model.SnapshotExport{}, errors.New("no leader has confirmed this daemon's state, which may lack revocations")
}
