// This file computes the plan of an undo, and says whether restored data fits the live version.

package api

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (a API) batch(ctx context.Context) lineage.Batch {
	return func(fill func(*pgx.Batch)) error { return a.Store.Batch(ctx, fill) }
}

func (a API) mismatch(ctx context.Context, p place) (*model.Mismatch, error) {
	if p.Served == nil {
		return nil, nil
	}
	var fitted time.Time
	if r := p.Served; r.Action == model.Deploy && r.Instance == r.ID && len(r.Revision.Service.Before) > 0 && p.Serves() {
		fitted = r.RequestedAt
	}
	return lineage.ReadMismatch(a.batch(ctx), p.EffectiveSettings(), fitted)
}

func (a API) addMigrationFacts(ctx context.Context, doc *model.Environment, p place) (err error) {
	if doc.WrongBackup, err = a.wrongBackup(ctx, p.Settings); err != nil {
		return err
	}
	if doc.UndoneVersions, err = lineage.ReadUndone(a.batch(ctx), p.Name); err != nil {
		return err
	}
	doc.RunsUndone = p.Serves() && slices.Contains(doc.UndoneVersions, p.Live.Revision.Version)
	doc.Mismatch, err = a.mismatch(ctx, p)
	return err
}

// wrongBackup reads the used environments only if rollout.backup_first names one that is not among them.
func (a API) wrongBackup(ctx context.Context, s model.Settings) (*model.WrongBackup, error) {
	if record.UnusedBackup(s, s.Rollout.Backups()) == "" {
		return nil, nil
	}
	each, err := record.ReadEach(a.batch(ctx), slices.Sorted(maps.Values(s.Uses)))
	var used []*record.Environment
	for _, snapshot := range each {
		used = append(used, snapshot.Environments...)
	}
	return judge.WrongBackup(s, s.Rollout.Backups(), used), err
}

// catchUp makes a deployment of the live version run its migration again if the data lacks that.
func (a API) catchUp(ctx context.Context, p place, request *record.Request, named bool) error {
	if p.Served == nil || p.Served.Revision.Version != request.Revision.Version {
		return nil
	}
	m, err := a.mismatch(ctx, p)
	if err != nil || m == nil || !m.Behind {
		return err
	}
	request.Instance = ""
	if named {
		return nil
	}
	return a.refuseUndone(ctx, p.Name, m.Version)
}

func (a API) showUndo(_ http.ResponseWriter, r *http.Request) (int, model.UndoPlan, error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.UndoPlan{}, err
	}
	if id := r.URL.Query().Get("id"); id != "" {
		plan, err := a.findUndo(r.Context(), p, id)
		return http.StatusOK, plan, err
	}
	plan, err := a.planUndo(r.Context(), p, r.URL.Query().Get("to"))
	return http.StatusOK, plan, err
}

// planUndo returns the plan of the unfinished undo, or else a new one.
func (a API) planUndo(ctx context.Context, p place, to string) (model.UndoPlan, error) {
	if p.Undo != nil {
		if to != "" && to != p.Undo.Version {
			return model.UndoPlan{}, p.refuseDuringUndo()
		}
		return a.completeUndo(ctx, p, p.Undo.UndoPlan)
	}
	h, err := lineage.Read(a.batch(ctx), p.EffectiveSettings())
	if err != nil {
		return model.UndoPlan{}, err
	}
	return a.completeUndo(ctx, p, h.PlanUndo(to))
}

// completeUndo adds what the history does not say: who else uses the data, whether the snapshots and the release still exist, and the caller's permissions.
func (a API) completeUndo(ctx context.Context, p place, plan model.UndoPlan) (model.UndoPlan, error) {
	plan.Meta, plan.Others, plan.Returns, plan.Lacks = meta("UndoPlan"), nil, nil, nil
	if plan.Done && !p.Serves() {
		plan.Done, plan.Obstacle = false, "the data has no migration to take back, but "+p.Name+" is stopped"
		plan.Advice = "to start it: forgeyard env deploy " + p.Name + " --wait"
	}
	if plan.Done || plan.Obstacle != "" && len(plan.Backups) == 0 {
		return plan, nil
	}
	all, err := a.read(ctx, "")
	if err != nil {
		return plan, err
	}
	if plan.Obstacle != "" {
		refuseWrongBackup(&plan, p, all.Environments)
		return plan, nil
	}
	need := func(permission access.Permission, environment string) {
		if !access.CallerOf(ctx).MayOn(permission, environment) {
			plan.Lacks = append(plan.Lacks, fmt.Sprintf("%s:%s", permission, environment))
		}
	}
	need(access.EnvDeploy, p.Name)
	for _, b := range plan.Backups {
		need(access.EnvRead, b.Environment)
		need(access.EnvExec, b.Environment)
	}
	others := othersOf(plan, all)
	for _, other := range others {
		name := nameFor(ctx, other.Name)
		plan.Others = append(plan.Others, name)
		if other.runs() && !access.CallerOf(ctx).MayOn(access.EnvDeploy, other.Name) {
			plan.Lacks = append(plan.Lacks, fmt.Sprintf("%s:%s", access.EnvDeploy, name))
		}
	}
	if plan.Returns, err = a.returnsOf(ctx, p, plan, others); err != nil {
		return plan, err
	}
	for i, r := range plan.Returns {
		plan.Returns[i].Environment = nameFor(ctx, r.Environment)
	}
	slices.Sort(plan.Others)
	plan.Others = slices.Compact(plan.Others)
	a.addCircumstances(ctx, &plan, p, all)
	if plan.Progress != nil {
		return plan, a.addDiscarded(ctx, &plan)
	}
	if refuseWrongBackup(&plan, p, all.Environments) {
		return plan, nil
	}
	plan.Obstacle, plan.Advice, err = a.undoObstacle(ctx, p, plan)
	return plan, err
}

// othersOf returns the other applications on the data that an undo restores.
func othersOf(plan model.UndoPlan, all record.Snapshot) []place {
	var data []string
	for _, b := range plan.Backups {
		data = append(data, b.Environment)
	}
	return slices.DeleteFunc(usersOf(all, data...), func(p place) bool { return p.Name == plan.Environment })
}

// returnsOf says how those of the other applications start again that cannot do so as they are.
func (a API) returnsOf(ctx context.Context, p place, plan model.UndoPlan, others []place) ([]model.Return, error) {
	var returns []model.Return
	for _, other := range others {
		if !other.runs() || p.Served == nil {
			continue
		}
		h, err := lineage.Read(a.batch(ctx), other.EffectiveSettings())
		if err != nil {
			return nil, err
		}
		if r, changes := h.AfterUndo(plan, p.Served.Revision.Version); changes {
			returns = append(returns, r)
		}
	}
	return returns, nil
}

// refuseWrongBackup gives a plan an obstacle if it names a backup of another application's database, and reports
// whether it did. A plan that is refused because the application has left that database keeps its obstacle.
func refuseWrongBackup(plan *model.UndoPlan, p place, known []*record.Environment) bool {
	wrong := judge.WrongBackup(p.Settings, plan.Backups, known)
	// A backup of the used database beside the wrong one does not make the setting right.
	if bySettings := judge.WrongBackup(p.Settings, p.Settings.Rollout.Backups(), known); bySettings != nil {
		isNamed := func(b model.MigrationBackup) bool { return b.Environment == bySettings.Named }
		if slices.ContainsFunc(plan.Backups, isNamed) {
			wrong = bySettings
		}
	}
	if wrong == nil || plan.Obstacle != "" && !slices.Contains(lineage.DataOf(p.EffectiveSettings()), wrong.Named) {
		return false
	}
	plan.Obstacle = fmt.Sprintf("the backup before the migration of %s is of %s, but %s uses %s",
		plan.Undoes[0], wrong.Named, p.Name, wrong.Used)
	_, advice := wrong.Explain(p.Name)
	plan.Advice = "restore that database yourself if the migration has harmed it; for the next one, " + advice
	return true
}

// addCircumstances says which data stays, which is loaded only behind the maintenance page, and which hosts are absent.
func (a API) addCircumstances(ctx context.Context, plan *model.UndoPlan, p place, all record.Snapshot) {
	used := slices.Collect(maps.Values(p.Settings.Uses))
	for _, e := range all.Environments {
		if e.Served == nil || e.Deleted {
			continue
		}
		service := e.Served.Revision.Service
		restored := slices.ContainsFunc(plan.Backups, func(b model.MigrationBackup) bool {
			return b.Environment == e.Name
		})
		if restored && e.LastBackup.SQLite > 0 && plan.Progress == nil {
			plan.SQLite = append(plan.SQLite, e.Name)
		}
		home := all.Host(e.Home.Host)
		loadsAhead := e.MayLoadAhead(e.Served.Revision) && !lacksMemoryToLoad(home)
		switch {
		case restored && e.IsExternal():
			if plan.Room == nil {
				plan.Room = map[string]int64{}
			}
			plan.Room[e.Name] = model.RoomToLoad(e.LastBackup.Sound, e.LastBackup.Taken)
		case restored && service.Backup.Loads() && !loadsAhead:
			plan.LoadsLate = append(plan.LoadsLate, e.Name)
		case !restored && len(service.Volumes) > 0 && slices.Contains(used, e.Name):
			plan.Kept = append(plan.Kept, nameFor(ctx, e.Name))
		}
	}
	if p.Live != nil {
		_, plan.Absent = p.Place(p.Environment, p.Live.Selector)
	}
}

// lacksMemoryToLoad reports whether a host has said that it has less free memory than any second server needs.
func lacksMemoryToLoad(h model.Host) bool {
	return h.Usage != nil && h.Usage.FreeMemory < wire.ScratchMemory+wire.SpareMemory
}

// snapshotListedSQL reports whether the repository of environment $1 had the snapshot $2 after its last backup. A shortened list proves nothing.
const snapshotListedSQL = `
SELECT EXISTS (SELECT FROM forge.environments WHERE name = $1 AND NOT deleted AND settings ? 'backup'
                  AND (last_backup ? 'older' OR snapshots @> jsonb_build_array(jsonb_build_object('id', $2::text))))`

const logSpansSQL = `
SELECT coalesce((SELECT last_backup->'log'->'spans' FROM forge.environments
                  WHERE name = $1 AND NOT deleted AND settings ? 'backup'), '[]')`

func (a API) undoObstacle(ctx context.Context, p place, plan model.UndoPlan) (obstacle, advice string, err error) {
	listed, spans := make([]bool, len(plan.Backups)), make([][]wire.LogSpan, len(plan.Backups))
	var released bool
	err = a.Store.Batch(ctx, func(b *pgx.Batch) {
		for i, backup := range plan.Backups {
			if model.IsMoment(backup.Snapshot) {
				query.Row(b, &spans[i], logSpansSQL, backup.Environment)
			} else {
				query.Row(b, &listed[i], snapshotListedSQL, backup.Environment, backup.Snapshot)
			}
		}
		query.Row(b, &released, `SELECT EXISTS (SELECT FROM forge.releases WHERE (project, version) = ($1, $2) AND deleted_at IS NULL)`,
			p.Settings.Project(), plan.Version)
	})
	for i, backup := range plan.Backups {
		if point, isPoint := model.ParseMoment(backup.Snapshot); isPoint {
			listed[i] = wire.MayHave(spans[i], point)
		}
	}
	switch gone := slices.Index(listed, false); {
	case err != nil:
	case p.Holder() != "":
		obstacle = p.Holder() + " runs a version which the database lacks, so a later migration may have run"
		advice = "see: forgeyard env status " + p.Name
	case gone >= 0:
		b := plan.Backups[gone]
		obstacle = fmt.Sprintf("%s no longer has the snapshot %s from before the migration of %s", b.Environment, b.Snapshot, b.Version)
		advice = fmt.Sprintf("restore one from before %s with env restore; see: forgeyard env backup %s --list", b.At.UTC().Format(time.RFC3339), b.Environment)
	case !released:
		obstacle, advice = "the release "+plan.Version+" has been deleted", "see: forgeyard release list "+p.Settings.Project()
	}
	return obstacle, advice, err
}

// undoAfter returns a plan that takes back migrations, if the data has one that followed a version. Otherwise it
// returns nil. The function advise chooses the plan.
func (a API) undoAfter(
	ctx context.Context, p place, version string, advise func(lineage.History, string) model.UndoPlan,
) (*model.UndoPlan, error) {
	if p.Undo != nil {
		return nil, nil
	}
	h, err := lineage.Read(a.batch(ctx), p.EffectiveSettings())
	if err != nil || !h.HasMigratedSince(version) {
		return nil, err
	}
	plan, err := a.completeUndo(ctx, p, advise(h, version))
	return &plan, err
}

// undoBeforeRollback returns the undo that the plan of a rollback to a version shows. It goes back as far as the
// rollback, unless the newest migration belongs to a version that is no longer live, so that no rollback is needed.
func (a API) undoBeforeRollback(ctx context.Context, p place, version string) (*model.UndoPlan, error) {
	return a.undoAfter(ctx, p, version, func(h lineage.History, version string) model.UndoPlan {
		if newest := h.AdviseUndo(version); p.Serves() && newest.Version == p.Live.Revision.Version {
			return newest
		}
		return h.PlanUndo(version)
	})
}

// addUndo adds the plan of an undo to the newest rollout, if that has left code live which is older than the data.
func (a API) addUndo(ctx context.Context, doc *model.Rollout, r record.Rollout, p place) (err error) {
	if p.Served == nil {
		return nil
	}
	newest := p.Newest.ID == r.ID || p.Newest.Undoes == r.ID
	migrated := slices.ContainsFunc(r.Progress.Phases, func(s model.PhaseStart) bool { return s.Phase == model.Before })
	advise := lineage.History.AdviseUndo
	switch {
	case !newest:
	case r.Action == model.Rollback:
		if r.RequestedBy != record.ByWatch { // A person has chosen how far to go back.
			advise = lineage.History.PlanUndo
		}
		doc.Backups, doc.EarlierBackups = nil, nil
		if doc.Undo, err = a.undoAfter(ctx, p, r.Revision.Version, advise); doc.Undo != nil {
			doc.Backups = doc.Undo.Backups
			err = a.Store.Batch(ctx, func(b *pgx.Batch) {
				query.Row(b, &doc.EarlierBackups, firstAttemptSQL, doc.Undo.Migration)
			})
		}
	case migrated && r.Undone:
		doc.Undo, err = a.undoAfter(ctx, p, p.Newest.Revision.Version, advise)
	case migrated && r.State.Final() && r.State != model.Live:
		doc.Undo, err = a.undoAfter(ctx, p, p.Served.Revision.Version, advise)
	}
	if err != nil || doc.Undo != nil || len(doc.Backups) == 0 || r.Restore != nil {
		return err
	}
	if inForce := r.ID == p.Served.ID && r.Action == model.Deploy; inForce || !r.State.Final() {
		return nil
	}
	h, err := lineage.Read(a.batch(ctx), p.EffectiveSettings())
	doc.MigrationUndone = h.HasLost(doc.Backups[0].Version)
	return err
}

// refuseDuringUndo returns an error if the environment has an unfinished undo, during which no other version may start.
func (p place) refuseDuringUndo() error {
	if p.Undo == nil {
		return nil
	}
	by := access.Person(p.Undo.Progress.By)
	if p.Undo.IsCoordinated() && !p.Undo.Progress.NeedsHelp() {
		return model.ErrUndoing.Because("%s is taking %s back to %s", by, p.Name, p.Undo.Version).
			Hinted("to follow that, or with --cancel to give it up: forgeyard env undo %s", p.Name)
	}
	return model.ErrUndoing.Because("%s has begun to take %s back to %s, and has not finished",
		by, p.Name, p.Undo.Version).
		Hinted("finish that first, or add --cancel to give it up: forgeyard env undo %s", p.Name)
}
