// This file sends a host the location and credentials of a backup repository. A host gets them only if
// it has been assigned a backup, or if its current order includes a log, or restoring or moving data.

package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"maps"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const assignedRestoreSQL = `
SELECT r.restore FROM forge.host_orders o JOIN forge.rollouts r ON r.id IN (o.wanted->>'rollout', o.wanted->'handover'->>'rollout')
 WHERE (o.host, o.environment, r.environment, r.id) = ($1, $2, $2, $3) AND r.restore IS NOT NULL`

// assignedRestore returns a restore or a move in which a host takes part.
func (g *Gateway) assignedRestore(ctx context.Context, host, environment, rollout string) (record.Restore, error) {
	var restores []record.Restore
	err := g.Store.Batch(ctx, func(b *pgx.Batch) {
		query.Column(b, &restores, assignedRestoreSQL, host, store.Text(environment, 256), store.Text(rollout, 64))
	})
	if err != nil {
		return record.Restore{}, err
	}
	if len(restores) == 0 {
		return record.Restore{}, errNotAssigned
	}
	return restores[0], nil
}

func (g *Gateway) openRepository(ctx context.Context, host, environment, rollout string) (io.ReadCloser, error) {
	restore, err := g.assignedRestore(ctx, host, environment, rollout)
	if err != nil {
		return nil, err
	}
	repository, err := g.repository(ctx, restore.Of, restore.Backup)
	if err != nil {
		return nil, err
	}
	return openJSON(repository)
}

// openJSON returns an answer as the body of a fetch.
func openJSON[T any](answer T) (io.ReadCloser, error) {
	text, err := json.Marshal(answer)
	return io.NopCloser(bytes.NewReader(text)), err
}

// repositoryOfStep returns what a host needs for a step of a restore of a database elsewhere.
func (g *Gateway) repositoryOfStep(
	ctx context.Context, environment string, step wire.RestoreStep,
) (*wire.Repository, error) {
	const restoreSQL = `SELECT restore FROM forge.rollouts WHERE (environment, id) = ($1, $2) AND finished_at IS NULL`
	var restores []record.Restore
	err := g.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &restores, restoreSQL, environment, step.Rollout) })
	if err != nil {
		return nil, err
	}
	if len(restores) == 0 {
		return nil, errNotAssigned
	}
	repository, err := g.repository(ctx, restores[0].Of, restores[0].Backup)
	if err != nil {
		return nil, err
	}
	repository.Restore = &step
	if err := g.addIdentity(ctx, environment, repository); err != nil {
		return nil, err
	}
	if check := repository.Identity; check != nil {
		check.TakeOver, check.OldFleetIsOff = restores[0].TakeOver, restores[0].OldHomeIsOff
		if undo := restores[0].Undo; undo != nil {
			check.Undoing = undo.Environment
		}
		if check.Unjudged { // The host compares them with the snapshot's.
			return repository, g.addMigrations(ctx, model.BackupTask, repository)
		}
	}
	return repository, nil
}

// repository returns the settings of a backup's restic repository, with the newest values of its secrets. Missing
// secrets are not an error here, because the host may have them as files. The host reports any that it lacks.
func (g *Gateway) repository(ctx context.Context, environment string, backup model.Backup) (r *wire.Repository, err error) {
	r = &wire.Repository{Backup: backup, Of: environment}
	if err := g.addHistory(ctx, r); err != nil {
		return nil, err
	}
	if g.Vault != nil {
		r.Values, err = g.Vault.Newest(ctx, vault.Scope{Kind: vault.Environment, Name: environment}, backup.Secrets)
	}
	return r, err
}

// historySQL selects an environment's last backup, and allocates a number for the next backup. The
// number comes from the sequence forge.order_stamps, which never decreases within a generation.
const historySQL = `
SELECT coalesce((SELECT last_backup FROM forge.environments WHERE name = $1), '{}'), nextval('forge.order_stamps'),
       coordination.clock()`

// addHistory adds two things to r: what the database records about earlier backups, and the position of the next backup in the backup history.
func (g *Gateway) addHistory(ctx context.Context, r *wire.Repository) error {
	var last record.LastBackup
	var now time.Time
	view := g.View()
	origin := restorepoint.Origin{Fleet: view.ClusterID.String(), Generation: uint64(view.Generation)}
	if err := g.Store.QueryRow(ctx, historySQL, r.Of).Scan(&last, &origin.Number, &now); err != nil {
		return err
	}
	last, r.Now = last.In(r.Repository), now
	r.Last, r.Doubts, r.Restored = last.Taken, last.Doubts, max(last.Generation, uint64(fsm.FirstGeneration)) != origin.Generation
	r.Origin = origin
	r.Replays = true
	r.Recorded = last.Origin
	if last.Branch.Generation == origin.Generation {
		r.Loaded = last.Branch.From
	}
	// An operator's acceptance of the restic repository's backup history no longer applies after the fleet has been restored from a backup.
	r.Overrule = last.Overrule && !r.Restored
	// The snapshot that a drill has last restored may be the only one that loads.
	if proven := last.Drills.Passed; proven != nil && (r.Drills() || last.Drills.Failure != "") {
		r.Pinned = []string{proven.Snapshot.ID}
	}
	for _, aside := range last.Asides {
		r.Pinned = append(r.Pinned, aside.Snapshot)
		if now.Sub(aside.At) >= wire.AsideStays {
			r.Expired = append(r.Expired, aside)
		}
	}
	return nil
}

// addMigrations tells a backup which migrations its data contains, and which snapshots an undo may need.
func (g *Gateway) addMigrations(ctx context.Context, task string, r *wire.Repository) (err error) {
	copiers := []string{model.BackupTask, model.BackupInterimTask, model.BackupBaseTask, model.BackupPointTask}
	if !slices.Contains(copiers, task) {
		return nil
	}
	batch := func(fill func(*pgx.Batch)) error { return g.Store.Batch(ctx, fill) }
	var asOf time.Time
	if r.Discarded != nil {
		asOf = r.Discarded.At
	}
	r.Migrations, err = lineage.ReadMarks(batch, r.Of, asOf)
	if err != nil { // A damaged row of an application must not prevent the backup.
		g.Logger.Warn("cannot read which migrations a backup contains, so its time will decide that", "environment", r.Of, "err", err)
	}
	forUndo, err := lineage.ReadPinned(batch, r.Of)
	r.Pinned = append(r.Pinned, forUndo...)
	return err
}

// storableData prepares a host's report for the database by truncating the fields about the environment's
// data. It returns pointers to the strings in those fields, which the caller must sanitize.
func storableData(r *wire.Report) (texts []*string) {
	if h := r.Home; h != nil {
		h.Number, texts = min(h.Number, 1<<53), append(texts, &h.Host, &h.Rollout)
	}
	if h := r.Handover; h != nil {
		texts = append(texts, &h.Rollout, (*string)(&h.Step), &h.Snapshot, &h.Failure)
	}
	if l := r.StoredLog; l != nil {
		texts = append(texts, &l.History, &l.Problem, &l.BaseProblem, &l.SlotProblem)
		l.Unlogged = l.Unlogged[:min(len(l.Unlogged), wire.MaxUnlogged)]
		for i := range l.Unlogged {
			texts = append(texts, &l.Unlogged[i])
		}
		l.Delays = l.Delays[:min(len(l.Delays), pglog.MaxDelays)]
		for i := range l.Delays {
			texts = append(texts, &l.Delays[i].Path, &l.Delays[i].Problem)
		}
		l.Gaps = l.Gaps[:min(len(l.Gaps), restorepoint.MaxGaps)]
		for i := range l.Gaps {
			texts = append(texts, &l.Gaps[i].History, &l.Gaps[i].Cause)
		}
	}
	maps.DeleteFunc(r.VolumeBytes, func(name string, _ int64) bool { return store.Text(name, 64) != name })
	r.SetAside = r.SetAside[:min(len(r.SetAside), wire.MaxSetAside)]
	for i := range r.SetAside {
		texts = append(texts, &r.SetAside[i].Host, &r.SetAside[i].Path)
	}
	for _, c := range r.Commands {
		if b := c.Backup; b != nil {
			b.Snapshots = b.Snapshots[:min(len(b.Snapshots), wire.MaxSnapshots)]
			texts = append(texts, &b.Repository, &b.Taken.ID, &b.Taken.Version, &b.Taken.Migrations, &b.Shrunk, &b.Damage)
			texts = append(texts, &b.Origin.Fleet, &b.Fork.Description, &b.Taken.DiscardedBy, &b.Taken.Database)
			texts = append(texts, (*string)(&b.Versioning))
			for i := range b.Dropped {
				texts = append(texts, &b.Dropped[i])
			}
			if d := b.Drill; d != nil {
				texts = append(texts, &d.Snapshot.ID, &d.Snapshot.Version, &d.Snapshot.Migrations, &d.Snapshot.Database)
			}
			if s := b.Interim; s != nil {
				texts = append(texts, &s.ID, &s.Version, &s.Migrations, &s.DiscardedBy, &s.Database)
			}
			if b.Log != nil {
				texts = append(texts, storableLog(b.Log)...)
			}
			if b.Identity != nil {
				texts = append(texts, storableIdentity(b.Identity)...)
			}
			if o := b.Restore; o != nil {
				texts = append(texts, &o.Aside, &o.Warning, &o.Snapshot.ID, &o.Snapshot.Version)
				texts = append(texts, &o.Snapshot.Migrations, &o.Snapshot.DiscardedBy, &o.Snapshot.Database)
				texts = append(texts, &o.Origin.Fleet)
				limitPoints(&o.Origin.After, &o.Origin.Overrules)
			}
			limitPoints(&b.Origin.After, &b.Origin.Overrules, &b.Fork.Heads)
			for i := range b.Snapshots {
				texts = append(texts, &b.Snapshots[i].ID, &b.Snapshots[i].Version, &b.Snapshots[i].Migrations)
				texts = append(texts, &b.Snapshots[i].DiscardedBy, &b.Snapshots[i].Database)
			}
		}
	}
	texts = append(texts, &r.Restored.DiscardedBy, &r.Restored.Database)
	return append(texts, &r.Snapshot, &r.Refusal, &r.Restored.ID, &r.Restored.Version, &r.Restored.Migrations)
}

func limitPoints(lists ...*restorepoint.Places) {
	for _, points := range lists {
		*points = (*points)[:min(len(*points), restorepoint.MaxPlaces)]
	}
}
