// This file implements one attempt at a backup of the fleet, and decides whether it has succeeded.

package fleetbackup

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// credentialsScope is the vault scope for the backup repository's address and credentials. They are
// kept as one stored secret, so that a key rotation re-encrypts them too.
var credentialsScope = vault.Scope{Kind: "fleet", Name: "backup"}

const credentialsName = "repository"

var retention = restic.Keep{Last: 10, Hourly: 24, Daily: 14, Weekly: 8, Monthly: 6}

// extraRetention applies to the backups of changes, which are counted apart from the others.
var extraRetention = restic.Keep{Last: 10}

// attempt is one run of the fleet's backup, which holds the backup lease in PostgreSQL.
type attempt struct {
	*service
	row     row
	results results
}

// workDir returns the folder that holds restic's cache, the subfolder "state", and a symlink to the artifact store.
func (s *service) workDir() string { return filepath.Join(s.host.DataDir, "backup") }

// run takes the backup. It returns an error if no snapshot was confirmed. Lesser problems are only recorded in the results.
func (a *attempt) run(ctx context.Context) error {
	client, err := a.openRepository(ctx)
	if err != nil {
		return err
	}
	if client.Origin, err = a.continueHistory(ctx, client); err != nil {
		return err
	}
	repo := fenced{client, func(ctx context.Context) error { return a.table.extend(ctx, a.row.Attempt, leaseTime) }}
	defer os.Remove(filepath.Join(a.workDir(), stateDir, dumpFile)) // The error is ignored, because the next attempt overwrites a leftover dump.
	// List the repository first, to fail early if it is unreachable. A listing has a timeout, whereas restic would retry a backup for a long time.
	listed := tasks.Async(func() error { _, err := repo.List(ctx); return err })
	m, paths, err := a.gather(ctx)
	if err := errors.Join(err, <-listed); err != nil {
		return err
	}
	size, err := a.measure(ctx, m)
	if err != nil {
		return err
	}
	if m.Loss = a.results.loss(size); m.Loss != "" {
		m.BeforeLoss = a.results.Baseline.Snapshot
	}
	if err := m.write(filepath.Join(a.workDir(), stateDir)); err != nil {
		return err
	}
	// If the restic repository was damaged, read all files again. The repair may have dropped the data of unchanged files.
	taken, err := repo.Backup(ctx, restic.Contents{
		Paths: paths, Version: a.cfg.Build, Reread: a.row.Results.Damage != "", Extra: a.row.isExtra(),
	})
	if err != nil {
		return err
	}
	if size.Bytes = taken.Bytes; taken.Bytes < m.bytes()/100*99 { // Allow a difference of 1 %, because restic rounds the size.
		return fmt.Errorf("restic has succeeded, but the snapshot %s has only %d of %d bytes", taken.ShortID(), taken.Bytes, m.bytes())
	}
	return a.results.conclude(ctx, repo, a.row, taken, size)
}

// continueHistory returns the position that the new snapshot will have in the backup history. It writes that position to the database before
// the dump, so that the snapshot contains it. A fleet that is restored from the snapshot then knows from which point its history continues.
func (a *attempt) continueHistory(ctx context.Context, repo restic.Repository) (restorepoint.Origin, error) {
	view := a.host.Coordination.View()
	origin := restorepoint.Origin{Fleet: a.host.Self.Cluster.String(), Generation: uint64(view.Generation), Number: uint64(a.row.Attempt)}
	origin, err := a.results.nextOrigin(ctx, repo, origin, a.row.Options.Accept)
	if err != nil {
		return origin, err
	}
	a.results.Origin = origin
	return origin, a.table.storeOrigin(ctx, a.row.Attempt, origin)
}

// nextOrigin returns origin with the new backup's position in this fleet's sequence of backups filled in. The
// restic repository may also hold a competing sequence. If accept is true, this fleet's sequence takes precedence.
func (r results) nextOrigin(ctx context.Context, repo restic.Repository, origin restorepoint.Origin, accept bool) (_ restorepoint.Origin, err error) {
	past := restorepoint.Past{Recorded: r.Origin}
	byEarlierRelease := r.Origin.Fleet == "" && len(r.Snapshots) > 0
	var listing restic.Listing
	if accept || byEarlierRelease {
		if listing, err = repo.List(ctx); err != nil {
			return origin, err
		}
	}
	if byEarlierRelease {
		last, _ := listing.Find(r.Snapshots[0].ID)
		past.Recorded = last.Origin
	}
	origin = origin.Continue(past)
	if accept {
		origin.Overrules = origin.Overrules.With(listing.ForkOf(origin).Heads...)
	}
	return origin, nil
}

// measure returns the backup's size statistics, which are compared with an earlier backup's to detect data loss.
func (a *attempt) measure(ctx context.Context, m manifest) (size measures, err error) {
	size = measures{At: m.Time, DumpBytes: m.Files[dumpFile].Size}
	if was := cmp.Or(a.results.Baseline, &size); max(was.DumpBytes, size.DumpBytes) > smallDump {
		if err := a.host.Store.QueryRow(ctx, releaseBytesSQL, was.At).Scan(&size.ReleaseBytes, &size.pruned); err != nil {
			return size, err
		}
	}
	if a.cfg.StoreDir == "" {
		return size, nil
	}
	lost, err := a.lostReleases(ctx)
	size.LostReleases = lost.Count
	return size, err
}

// conclude completes a backup after restic has taken it. It confirms the new backup, and checks the restic
// repository if a check is due. It then deletes old backups, unless there is any sign of damage or data loss.
func (r *results) conclude(ctx context.Context, repo restic.Repository, claimed row, taken restic.Snapshot, size measures) error {
	var unchecked error
	if !taken.Extra {
		unchecked = r.check(ctx, repo, claimed)
	}
	doubt := cmp.Or(r.Damage, r.loss(size))
	// A zero Baseline disables the check for a backup that has shrunk, because pruning legitimately shrinks
	// the artifact store. Files missing from the artifact store are reported separately, as lost releases.
	policy := restic.Retention{Baseline: new(int64), Wait: doubt != "" || unchecked != nil}
	if !claimed.KeepAll {
		policy.Keep, policy.Extras = retention, extraRetention
	}
	outcome, err := restic.Conclude(ctx, repo, taken, policy)
	if len(outcome.Snapshots) == 0 {
		return err
	}
	r.list(outcome.Snapshots)
	r.Fork = outcome.Fork.Description
	if doubt != "" {
		r.Problem = doubt + ". Snapshots are still taken, but none is deleted. If this state is right, run: forgeyard fleet backup --accept"
		return nil
	}
	size.Snapshot = taken.ShortID()
	r.Baseline = &size
	switch {
	case unchecked != nil:
		r.Problem = fmt.Sprintf("the snapshot %s is complete, but the check has not finished: %v", taken.ShortID(), unchecked)
	case errors.Is(err, restic.ErrAppendOnly):
		r.Problem = "the repository refuses to delete old snapshots; if it is append-only, repeat fleet backup --init with --keep-all"
	case errors.Is(err, restic.ErrLocked): // A locked repository is not a problem, because the lock of a dead daemon expires before the next backup.
	case err != nil:
		r.Problem = err.Error()
	}
	return nil
}

// check verifies the restic repository if a check is due, and records the result. It returns an error if the check could not produce a result.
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

func (a *attempt) openRepository(ctx context.Context) (restic.Client, error) {
	repo, err := a.storedRepository(ctx)
	if err != nil {
		return restic.Client{}, err
	}
	return repo.client(&a.restic, a.workDir())
}

func (s *service) storedRepository(ctx context.Context) (repo Repository, err error) {
	stored, err := s.vault.Newest(ctx, credentialsScope, []string{credentialsName})
	if err == nil && json.Unmarshal([]byte(stored[credentialsName]), &repo) != nil {
		err = errors.New("the backup repository's credentials are lost; give them again: " + setUpCommand)
	}
	return repo, err
}

// fenced wraps a restic repository. It refuses to delete snapshots once another backup attempt has taken over the backup lease.
type fenced struct {
	restic.Repository
	renew func(context.Context) error
}

func (f fenced) Forget(ctx context.Context, snapshots []restic.Snapshot) error {
	if err := f.renew(ctx); err != nil {
		return err
	}
	return f.Repository.Forget(ctx, snapshots)
}

// exportState exports Raft's state. It retries until a leader confirms the state, so that an election does not fail the backup.
func (a *attempt) exportState(ctx context.Context) (model.SnapshotExport, error) {
	const tries = 10 // Each try takes up to two seconds.
	for range tries {
		if export, err := a.cfg.Export(ctx); err != nil || export.Current {
			return export, err
		}
	}
	return model.SnapshotExport{}, errors.New("no leader has confirmed that this daemon's state is current, so it may lack recent revocations")
}
