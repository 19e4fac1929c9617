// This file shows the undos that have begun, and where the data is that they have discarded.

package api

import (
	"context"
	"maps"
	"net/http"
	"path"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// readUndos returns an environment's undos, newest first: all of them, or the one with an id.
func (a API) readUndos(ctx context.Context, p place, id string) ([]model.UndoPlan, error) {
	const finishedSQL = `
SELECT plan FROM forge.finished_undos WHERE environment = $1 AND $2 IN ('', id) ORDER BY id DESC`
	var plans []model.UndoPlan
	err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &plans, finishedSQL, p.Name, store.Text(id, 64)) })
	if err != nil {
		return nil, err
	}
	if u := p.Undo; u != nil && (id == "" || id == u.Progress.ID) {
		justFinished := len(plans) > 0 && plans[0].Progress.ID == u.Progress.ID
		if !justFinished {
			plans = slices.Insert(plans, 0, u.UndoPlan)
		}
	}
	for i := range plans {
		plans[i].Meta = meta("UndoPlan")
		plans[i].Others, plans[i].Returns = nil, nil // They were named for the caller who began the undo.
		if err := a.addDiscarded(ctx, &plans[i]); err != nil {
			return nil, err
		}
	}
	return plans, nil
}

func (a API) findUndo(ctx context.Context, p place, id string) (model.UndoPlan, error) {
	plans, err := a.readUndos(ctx, p, id)
	if err != nil {
		return model.UndoPlan{}, err
	}
	if len(plans) == 0 {
		return model.UndoPlan{}, access.ErrNotFound.Because("%s has no undo %.40s", p.Name, id).
			Hinted("see: forgeyard env history %s", p.Name)
	}
	return plans[0], nil
}

func (a API) listUndos(_ http.ResponseWriter, r *http.Request) (int, model.UndoList, error) {
	list := model.UndoList{Meta: meta("UndoList"), Undos: []model.UndoPlan{}}
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, list, err
	}
	plans, err := a.readUndos(r.Context(), p, "")
	list.Undos = append(list.Undos, plans...)
	return http.StatusOK, list, err
}

// discardedSQL selects the snapshot of environment $1 whose data the restore $2 has replaced, or the moment,
// whose id has a T. A restore that 0.11.0 has stored names it among its own backups.
const discardedSQL = `
SELECT coalesce((SELECT s->>'id' FROM forge.environments, jsonb_array_elements(snapshots) s
                  WHERE name = $1 AND s->>'discarded_by' = $2 LIMIT 1),
                (SELECT last_backup->'after_restore'->>'snapshot' FROM forge.environments
                  WHERE name = $1 AND last_backup->'after_restore'->>'rollout' = $2
                    AND strpos(last_backup->'after_restore'->>'snapshot', 'T') > 0),
                (SELECT progress->'backups'->0->>'snapshot' FROM forge.rollouts WHERE id = $2), '')`

const restoreWarningSQL = `
SELECT coalesce((SELECT receipt->>'warning' FROM forge.rollout_receipts WHERE rollout_id = $1), '')`

// addDiscarded says where the data is that an undo has replaced, as far as the caller may see its environment.
func (a API) addDiscarded(ctx context.Context, plan *model.UndoPlan) error {
	for _, name := range slices.Sorted(maps.Keys(plan.Progress.Replaced)) {
		if !access.CallerOf(ctx).MayOn(access.EnvRead, name) {
			continue
		}
		s, err := a.read(ctx, name)
		if err != nil {
			return err
		}
		if len(s.Environments) == 0 {
			continue
		}
		d := place{s.Environments[0], s}.discardedBy(plan.Progress.Replaced[name])
		err = a.Store.Batch(ctx, func(b *pgx.Batch) {
			query.Row(b, &d.Snapshot, discardedSQL, name, d.Rollout)
			query.Row(b, &d.Warning, restoreWarningSQL, d.Rollout)
		})
		if err != nil {
			return err
		}
		plan.Discarded = append(plan.Discarded, d)
	}
	return nil
}

// discardedBy describes the data that one of the environment's restores has replaced.
func (p place) discardedBy(rollout string) model.Discarded {
	d := model.Discarded{Environment: p.Name, Rollout: rollout}
	for host, report := range p.Reports {
		for _, folder := range report.SetAside {
			if path.Base(folder.Path) == rollout {
				folder.Host = host
				d.Folder = &folder
			}
		}
	}
	if replaced := p.Home.Replaced; replaced != nil && replaced.Rollout == rollout {
		d.Database = replaced.Aside
	}
	d.Pending = p.OwesBackups() && p.Home.Replaced.Rollout == rollout
	if after := p.LastBackup.AfterRestore; after.Rollout == rollout {
		d.Snapshot, d.Failure = after.Snapshot, after.Failure
		if open := p.OpenStart(model.BackupTask); open != nil && open.ID == after.Restored {
			isUndo := p.Home.Replaced != nil && p.Home.Replaced.UndoOf != ""
			d.Pending = !isUndo || !p.LogReport().Current
		}
	}
	return d
}
