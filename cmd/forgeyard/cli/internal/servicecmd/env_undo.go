// This file implements forgeyard env undo. The daemon holds the plan and the progress, so any machine can finish an interrupted undo.

package servicecmd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// undoer carries out one undo.
type undoer struct {
	*app
	api                 *client.Client
	fleet               envops.Fleet
	environment         string
	in                  model.UndoRequest
	yes, dryRun, cancel bool

	plan      model.UndoPlan          // as the daemon has last returned it
	confirmed bool                    // whether steps may have run
	saved     []model.MigrationBackup // the backups of the discarded data
	result    model.Environment
}

func (a *app) envUndoCommand() *cobra.Command {
	u := undoer{app: a}
	c := &cobra.Command{
		Use: "undo ENV", Short: "Take back the newest migration, with its version and its data", Args: shell.Args(1, 1, "ENV"),
		Long: "Go back to the version and the snapshots from before the newest migration, and discard every write since. It shows the plan, and asks. " +
			"It then closes the site, backs up the present data, restores the snapshots, starts the old version, and opens the site. " +
			"If it is interrupted, repeat it.",
		Example: "  forgeyard env undo shop/production\n  forgeyard env undo shop/production --to 1.3.0",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) (err error) {
			if err := refuseEmpty(c, "to"); err != nil {
				return err
			}
			if u.api, err = a.Client(c.Context()); err != nil {
				return err
			}
			u.environment, u.fleet = name, envops.New(u.api, a.progress)
			return a.withinTimeout(c, name, func() error { return u.run(c.Context()) })
		}),
	}
	c.Flags().StringVar(&u.in.To, "to", "", "take back all migrations that have followed this `version`")
	c.Flags().BoolVar(&u.dryRun, "dry-run", false, "only show the plan")
	c.Flags().BoolVar(&u.in.SkipBackup, "skip-backup", false, "do not back up the present data; its volumes are still set aside")
	c.Flags().BoolVar(&u.cancel, "cancel", false, "give up an unfinished undo, and leave the site and the data as they are")
	c.Flags().BoolVarP(&u.yes, "yes", "y", false, "do not ask")
	c.MarkFlagsMutuallyExclusive("cancel", "dry-run")
	c.MarkFlagsMutuallyExclusive("cancel", "to")
	return c
}

// errAlreadyUndone ends the operation before its question.
var errAlreadyUndone = errors.New("nothing to undo")

func (u *undoer) run(ctx context.Context) (err error) {
	o := operation.Operation[model.UndoPlan, model.UndoPlan]{Observe: u.observe, Plan: checkUndo, Show: u.show, Confirm: u.confirm, Steps: u.steps}
	switch {
	case u.cancel:
		return u.giveUp(ctx)
	case u.dryRun:
		if _, err = o.Decide(ctx); err == nil {
			return u.print(func(p *shell.Painter) { p.Labelled(effectFacts(u.plan)) })
		}
	default:
		err = o.Run(ctx)
	}
	switch {
	case errors.Is(err, errAlreadyUndone):
		return u.print(u.drawNothing)
	case err != nil:
		return u.explain(ctx, err)
	}
	for _, other := range u.plan.Others { // Their own later migrations are gone too.
		u.warnOfMismatch(ctx, other)
	}
	return u.print(u.drawResult)
}

func (u *undoer) observe(ctx context.Context) (_ model.UndoPlan, err error) {
	u.plan, err = shell.Call2(ctx, u.App, (*client.Client).PlanUndo, u.environment, u.in.To)
	u.in.Migration = u.plan.Migration
	return u.plan, err
}

func checkUndo(plan model.UndoPlan) (model.UndoPlan, error) {
	switch {
	case plan.Done:
		return plan, errAlreadyUndone
	case plan.Obstacle != "":
		return plan, model.ErrNoUndo.Because("nothing was changed: %s", plan.Obstacle).Hinted("%s", plan.Advice)
	}
	return plan, nil
}

func (u *undoer) show(plan model.UndoPlan) error {
	if plan.Progress != nil {
		u.Note("continuing the undo that %s has begun", plan.Progress.By)
	}
	for _, effect := range plan.Effects() {
		u.Note("this %s", effect)
	}
	return nil
}

func (u *undoer) confirm(ctx context.Context, plan model.UndoPlan) error {
	if len(plan.Lacks) > 0 {
		return &client.Error{Status: access.ErrDenied.Status, Problem: access.Problem{
			Code: access.ErrDenied.Code, Message: "nothing was changed, because you lack the permissions " + strings.Join(plan.Lacks, ", "),
			Hint: "let an admin run: " + undoCommand(u.environment, u.in.To),
		}}
	}
	err := u.confirmFor(ctx, u.environment, u.yes, "the site closes until its data is restored", "Discard those writes?")
	u.confirmed = err == nil
	return err
}

func (u *undoer) steps(model.UndoPlan) []operation.Step {
	step := func(name model.UndoStep, await func(context.Context) error) operation.Step {
		return operation.Step{Name: operation.Name(name), Target: u.environment, Do: func(ctx context.Context) error {
			if err := u.take(ctx, name); err != nil {
				return err
			}
			return await(ctx)
		}}
	}
	return []operation.Step{
		step(model.UndoDownload, u.awaitDownloads),
		step(model.UndoClose, u.awaitRules),
		{Name: "stop", Target: u.environment, Do: u.stop},
		step(model.UndoRestore, u.awaitRestores),
		step(model.UndoStart, u.awaitStart),
		step(model.UndoOpen, u.awaitRules),
	}
}

func (u *undoer) take(ctx context.Context, step model.UndoStep) error {
	u.in.Step = step
	plan, err := envops.Ask(ctx, func(ctx context.Context) (model.UndoPlan, error) { return u.api.Undo(ctx, u.environment, u.in) })
	if err == nil && plan.Progress != nil {
		u.plan = plan
	}
	return err
}

func (u *undoer) restores() []string { return slices.Sorted(maps.Values(u.plan.Progress.Restores)) }

func (u *undoer) awaitDownloads(ctx context.Context) error {
	for _, id := range u.restores() {
		read := func(ctx context.Context) (model.Rollout, error) { return u.api.Rollout(ctx, id) }
		_, err := envops.Await(ctx, u.progress, read, func(r model.Rollout) (bool, string, error) {
			if r.State.Final() && r.State != model.Live {
				return false, "", &envops.NotLiveError{Rollout: r}
			}
			return r.HasDownloaded(), r.Environment + ": downloading the snapshot", nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (u *undoer) awaitRules(ctx context.Context) (err error) {
	u.result, err = u.fleet.AwaitRules(ctx, u.environment)
	return err
}

func (u *undoer) stop(ctx context.Context) (err error) {
	if !u.plan.Progress.Stopped {
		_, err = u.fleet.Stop(ctx, u.environment)
	}
	return err
}

func (u *undoer) awaitRestores(ctx context.Context) error {
	for _, name := range slices.Sorted(maps.Keys(u.plan.Progress.Restores)) {
		u.progress("%s: replacing the data", name)
		if err := u.awaitLive(ctx, u.plan.Progress.Restores[name]); err != nil {
			return err
		}
	}
	return nil
}

// awaitLive waits until the hosts serve a rollout.
func (u *undoer) awaitLive(ctx context.Context, id string) error {
	r, err := u.fleet.AwaitRollout(ctx, id)
	switch {
	case err != nil:
		return err
	case r.State != model.Live:
		return &envops.NotLiveError{Rollout: r}
	case r.Action == model.Restore:
		u.saved = append(u.saved, r.Backups...)
	}
	_, err = u.fleet.AwaitStart(ctx, r.Environment, envops.IsServedByAll)
	return err
}

func (u *undoer) awaitStart(ctx context.Context) error {
	u.progress("%s: starting %s", u.environment, u.plan.Version)
	return u.awaitLive(ctx, u.plan.Progress.Start)
}

// explain says in which state a failure has left the site. It cancels an undo that has failed before it changed anything.
func (u *undoer) explain(ctx context.Context, failure error) error {
	if !u.confirmed || u.plan.Progress == nil {
		return failure
	}
	again := undoCommand(u.environment, u.in.To)
	if ctx.Err() != nil {
		u.Note("the undo has not finished; to continue it: %s", again)
		return failure
	}
	cause := envops.Explain(failure)
	if notLive, ok := errors.AsType[*envops.NotLiveError](failure); ok {
		cause = notLive.Rollout.Environment + ": " + notLive.Rollout.Reason
		if !u.plan.Progress.Closed && u.take(ctx, model.UndoCancel) == nil {
			return model.ErrNoUndo.Because("nothing was changed: %s", cause).Hinted("fix that, and repeat: %s", again)
		}
	}
	return model.ErrUndoing.Because("the undo has not finished, and the site may be closed: %s", cause).
		Hinted("fix that and continue, or add --cancel to give the undo up: %s", undoCommand(u.environment, ""))
}

func (u *undoer) giveUp(ctx context.Context) error {
	if _, err := u.observe(ctx); err != nil {
		return err
	}
	if u.plan.Progress == nil {
		return u.print(func(p *shell.Painter) { p.Prose("%s has no unfinished undo", u.environment) })
	}
	if err := u.take(ctx, model.UndoCancel); err != nil {
		return err
	}
	for _, id := range u.restores() {
		if _, err := u.fleet.AwaitRollout(ctx, id); err != nil {
			return err
		}
	}
	read := func(ctx context.Context) (model.Environment, error) { return u.api.Environment(ctx, u.environment) }
	e, err := envops.Await(ctx, u.progress, read, func(e model.Environment) (bool, string, error) { // The undo's stop or start may still be waiting.
		return e.Latest == nil || e.Latest.State.Final() || e.Latest.Action == model.Deploy, "", nil
	})
	if err != nil {
		return err
	}
	return u.print(func(p *shell.Painter) {
		p.Labelled(mismatchFacts(e))
		if envops.IsStopped(e) && (e.Mismatch == nil || !e.Mismatch.Behind) {
			p.Prose("to start the application as it was: forgeyard env rollback %s --wait", e.Name)
		}
		if e.Maintenance != nil {
			p.Prose("to open the site: forgeyard env maintenance off %s", e.Name)
		}
		p.Prose("the undo of %s is given up", e.Name)
	})
}

func (u *undoer) print(draw func(*shell.Painter)) error {
	return u.Print(shell.Result{Doc: u.plan, Names: []string{"environment/" + u.environment}, Draw: draw})
}

func (u *undoer) drawNothing(p *shell.Painter) {
	if len(u.plan.Remains) > 0 {
		p.Prose("the data keeps the earlier migration of %s, which may not fit %s; to take that back too: %s",
			strings.Join(u.plan.Remains, " and "), u.plan.Version, undoCommand(u.environment, u.plan.Version))
	}
	p.Prose("nothing was changed, because %s is already back at %s; --to goes back further", u.environment, u.plan.Version)
}

func (u *undoer) drawResult(p *shell.Painter) {
	for _, b := range u.saved {
		p.Prose("the discarded data of %s is in its snapshot %s", b.Environment, b.Snapshot)
	}
	if u.result.Maintenance != nil {
		p.Prose("the maintenance that %s began stays on; to end it: forgeyard env maintenance off %s", u.result.Maintenance.By, u.environment)
	}
	p.Prose("%s runs %s on the data from before the migration of %s", u.environment, u.plan.Version, u.plan.Undoes[0])
}
