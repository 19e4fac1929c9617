// This file implements forgeyard env undo. The fleet carries the undo out, and the command only asks and follows.

package servicecmd

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// interruptPatience is how long the command waits after Ctrl-C until the fleet has given the undo up.
const interruptPatience = 20 * time.Second

// undoer asks for one undo, and follows it.
type undoer struct {
	*app
	api                 *client.Client
	fleet               envops.Fleet
	environment         string
	in                  model.UndoRequest
	yes, dryRun, cancel bool

	plan  model.UndoPlan   // as the daemon has last returned it
	named versionname.Undo // the words of the plan that was shown
	asked bool             // whether this command may have begun or continued the undo
}

func (a *app) envUndoCommand() *cobra.Command {
	u := undoer{app: a}
	var absent int
	c := &cobra.Command{
		Use: "undo ENV", Short: "Take back the newest migration, with its version and its data", Args: shell.Args(1, 1, "ENV"),
		Long: "Go back to the version and the snapshots from before the newest migration, and discard every write " +
			"since. It shows the plan, and asks. Every application on that data then refuses writes, and shows its " +
			"pages while the fleet prepares the old data. They stop only for the switch, and the discarded data is " +
			"backed up afterwards. Until the switch, Ctrl-C gives the undo up. If the terminal is lost, the undo " +
			"goes on; repeat the command to follow it.",
		Example: "  forgeyard env undo shop/production\n  forgeyard env undo shop/production --to 1.3.0",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) (err error) {
			if err := refuseEmpty(c, "to"); err != nil {
				return err
			}
			if c.Flags().Changed("absent") {
				u.in.Absent = &absent
			}
			if u.api, err = a.Client(c.Context()); err != nil {
				return err
			}
			u.environment, u.fleet = name, envops.New(u.api, a.progress)
			return a.withinTimeout(c, name, func() error { return u.run(c.Context()) })
		}),
	}
	flags := c.Flags()
	flags.StringVar(&u.in.To, "to", "", "take back all migrations that have followed this `version`")
	flags.BoolVar(&u.dryRun, "dry-run", false, "only show the plan")
	flags.BoolVar(&u.in.CloseFirst, "close-first", false,
		"show the maintenance page at once, instead of refusing only writes")
	flags.BoolVar(&u.in.SkipBackup, "skip-backup", false,
		"do not back up the discarded data; its volumes are still set aside")
	flags.IntVar(&absent, "absent", 0,
		"go on although this `number` of an application's hosts is switched off (default: rollout.absent)")
	flags.BoolVar(&u.cancel, "cancel", false,
		"give up an unfinished undo; unless it has replaced the data, the site serves as before")
	flags.BoolVarP(&u.yes, "yes", "y", false, "do not ask")
	c.MarkFlagsMutuallyExclusive("cancel", "dry-run")
	c.MarkFlagsMutuallyExclusive("cancel", "to")
	return c
}

// errAlreadyUndone ends the operation before its question.
var errAlreadyUndone = errors.New("nothing to undo")

func (u *undoer) run(ctx context.Context) error {
	o := operation.Operation[model.UndoPlan, model.UndoPlan]{
		Observe: u.observe, Plan: checkUndo, Show: u.show, Confirm: u.confirm,
		Steps: func(model.UndoPlan) []operation.Step {
			return []operation.Step{{Name: "undo", Target: u.environment, Do: u.carryOut}}
		},
	}
	var err error
	switch {
	case u.cancel:
		return u.giveUp(ctx)
	case u.dryRun:
		if _, err = o.Decide(ctx); err == nil {
			return u.print(func(p *shell.Painter) { p.Labelled(planFacts(u.plan, u.named.Effects)) })
		}
	default:
		err = o.Run(ctx)
	}
	switch {
	case errors.Is(err, errAlreadyUndone):
		u.noteMaintenance(ctx, u.environment)
		return u.print(u.drawNothing)
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		u.interrupt(context.WithoutCancel(ctx))
		return err
	case err != nil:
		return err
	}
	return u.conclude(ctx)
}

func (u *undoer) observe(ctx context.Context) (_ model.UndoPlan, err error) {
	u.plan, err = shell.Call2(ctx, u.App, (*client.Client).PlanUndo, u.environment, u.in.To)
	u.in.Migration = u.plan.Migration
	u.named = versionname.OfUndo(u.plan, u.Names().Finder(u.environment))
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

// goesOnByItself reports whether the fleet is carrying out the undo, so that the command only follows it.
func goesOnByItself(plan model.UndoPlan) bool {
	return plan.Progress != nil && plan.Progress.Phase != "" && !plan.Progress.NeedsHelp()
}

func (u *undoer) show(plan model.UndoPlan) error {
	if goesOnByItself(plan) {
		u.Note("following the undo that %s has begun", plan.Progress.By)
	} else if plan.Progress != nil {
		u.Note("continuing the undo that %s has begun", plan.Progress.By)
	}
	for _, effect := range u.named.Effects {
		u.Note("this %s", effect)
	}
	if plan.Progress == nil && !u.in.CloseFirst {
		u.Note("%s; --close-first closes its pages too", plan.Order())
	}
	return nil
}

func (u *undoer) confirm(ctx context.Context, plan model.UndoPlan) error {
	if goesOnByItself(plan) {
		return nil
	}
	if len(plan.Lacks) > 0 {
		return &client.Error{Status: access.ErrDenied.Status, Problem: access.Problem{
			Code: access.ErrDenied.Code, Message: "nothing was changed, because you lack the permissions " + strings.Join(plan.Lacks, ", "),
			Hint: "let an admin run: " + undoCommand(u.environment, u.in.To),
		}}
	}
	const warning = "the site closes while its data is replaced"
	return u.confirmFor(ctx, u.environment, u.yes, warning, "Discard those writes?")
}

func (u *undoer) carryOut(ctx context.Context) error {
	if !goesOnByItself(u.plan) {
		u.asked = true
		if err := u.take(ctx, model.UndoRun); err != nil {
			return err
		}
	}
	if u.plan.Progress == nil { // Somebody else has just finished it.
		return errAlreadyUndone
	}
	if err := u.follow(ctx); err != nil {
		return err
	}
	if u.plan.Progress.Outcome == model.UndoFailed || u.plan.Progress.Outcome == model.UndoCancelled {
		if err := u.awaitReopening(ctx, u.plan.Others); err != nil {
			u.Note("warning: %v", err)
		}
	}
	return u.failure()
}

func (u *undoer) take(ctx context.Context, step model.UndoStep) error {
	u.in.Step = step
	plan, err := envops.Ask(ctx, func(ctx context.Context) (model.UndoPlan, error) { return u.api.Undo(ctx, u.environment, u.in) })
	if err == nil && plan.Progress != nil {
		u.plan = plan
	}
	return err
}

// refresh reads the undo's progress, and keeps what the plan has said about the other environments.
func (u *undoer) refresh(ctx context.Context) (model.UndoPlan, error) {
	now, err := u.api.UndoByID(ctx, u.environment, u.plan.Progress.ID)
	if err == nil {
		u.plan.Progress, u.plan.Discarded = now.Progress, now.Discarded
	}
	return u.plan, err
}

// follow prints what the undo waits for, until it is over or needs help.
func (u *undoer) follow(ctx context.Context) error {
	_, err := envops.Await(ctx, u.progress, u.refresh, func(plan model.UndoPlan) (bool, string, error) {
		p := plan.Progress
		return p.Outcome != "" || p.NeedsHelp() && p.CancelledBy == "", undoStatus(*p), nil
	})
	return err
}

// interrupt gives up an undo that this command has asked for, unless the switch has begun, and says what has happened.
func (u *undoer) interrupt(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, interruptPatience)
	defer cancel()
	var err error
	if u.asked {
		err = u.take(ctx, model.UndoInterrupt)
	}
	if u.plan.Progress == nil && err == nil {
		return
	}
	if err == nil && u.plan.Progress.CancelledBy != "" {
		_ = u.follow(ctx) // The notes below hold whether the fleet has finished or not.
	}
	u.noteInterruption(err)
}

func (u *undoer) giveUp(ctx context.Context) error {
	if _, err := u.observe(ctx); err != nil {
		return err
	}
	if u.plan.Progress == nil {
		return u.sayNothingToCancel(ctx)
	}
	if err := u.take(ctx, model.UndoCancel); err != nil {
		return err
	}
	if err := u.follow(ctx); err != nil {
		return err
	}
	return u.conclude(ctx)
}

// conclude waits for what follows an undo that is over, and prints the result.
func (u *undoer) conclude(ctx context.Context) error {
	e, err := envops.Await(ctx, u.progress, u.readEnvironment, u.confirmsRules())
	var reopening error
	if err == nil {
		reopening = u.awaitReopening(ctx, u.plan.Others)
		_, err = envops.Await(ctx, u.progress, u.refresh, func(plan model.UndoPlan) (bool, string, error) {
			return backupsHaveEnded(plan.Discarded...)
		})
	}
	if err != nil {
		u.noteLosses()
		return err
	}
	if len(u.plan.Losses()) > 0 {
		for _, other := range u.plan.Others { // Their own later migrations are gone too.
			u.warnOfMismatch(ctx, other)
		}
	}
	if err := u.print(func(p *shell.Painter) { u.drawOutcome(p, e) }); err != nil {
		return err
	}
	return reopening
}

func (u *undoer) readEnvironment(ctx context.Context) (model.Environment, error) {
	return u.api.Environment(ctx, u.environment)
}

// confirmsRules returns a judge that waits until the present hosts know whether the site is open.
func (u *undoer) confirmsRules() func(model.Environment) (bool, string, error) {
	began := time.Now()
	return func(e model.Environment) (bool, string, error) {
		for _, h := range e.Hosts {
			if !h.Present || !slices.Contains(e.AwaitingRules, h.Name) {
				continue
			}
			if time.Since(began) > envops.RulesLimit {
				return false, "", errNotSwitched.Because("%s has not confirmed that the site is open", h.Name).
					Hinted("see: forgeyard env status %s", e.Name)
			}
			return false, "", nil
		}
		return true, "", nil
	}
}
