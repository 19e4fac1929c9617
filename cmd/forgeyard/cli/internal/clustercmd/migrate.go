// This file implements forgeyard migrate, which shows the database schema's versions, and runs an upgrade's data backfills and the steps that drop obsolete
// parts of the schema.

package clustercmd

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/migration"
	"github.com/forgeyard/forgeyard/roles/migration/model"
)

const (
	migrationPoll = 250 * time.Millisecond
	migrationWait = time.Hour // the timeout for waiting for migrations, unless --timeout is given
	// migrationRetry is a grace period after a request to migrate. An error that is reported within it is assumed to come from the previous attempt.
	migrationRetry = 3 * time.Second
)

var (
	errMigrationFails   = &access.Fault{Code: migration.CodeFailing, Hint: "the step is retried automatically; see: forgeyard migrate plan"}
	errMigrationPending = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-MIGRATE-003", Hint: "it is still in progress; see: forgeyard migrate status", OutcomeUnknown: true,
	}
)

func (a *app) migrateCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "migrate", Short: "Finish the schema changes of an upgrade",
		Long: "A daemon expands the schema when it starts. Backfills run by themselves once every member has the new build. " +
			"Contract steps drop parts of the schema that older builds need, so they run only after migrate up.",
		Example: "  forgeyard migrate plan\n  forgeyard migrate up --yes",
	})
	c.AddCommand(&cobra.Command{
		Use: "status", Short: "Show the schema's versions and each step's progress", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			s, err := shell.Call(c.Context(), a.App, (*client.Client).Migrations)
			if err != nil {
				return err
			}
			return a.Print(migrationResult(s, drawMigrations))
		},
	}, &cobra.Command{
		Use: "plan", Short: "Show the SQL of the unfinished steps, and what blocks them", Args: shell.NoArguments,
		Long: "Show what migrate up would run, and change nothing. The exit code is 5 when a step is blocked.",
		RunE: func(c *cobra.Command, _ []string) error {
			s, err := a.pendingMigrations(c.Context())
			if err == nil {
				err = a.Print(migrationResult(s, drawMigrationPlan))
			}
			if err == nil && slices.ContainsFunc(s.Steps, isBlocked) {
				return shell.Verdict{Code: shell.ExitRefused}
			}
			return err
		},
	}, a.migrateUpCommand())
	return c
}

func isBlocked(s model.StepStatus) bool { return s.State == model.Blocked }

func (a *app) pendingMigrations(ctx context.Context) (s model.Status, err error) {
	s, err = shell.Call(ctx, a.App, (*client.Client).Migrations)
	s.Steps = slices.DeleteFunc(s.Steps, func(step model.StepStatus) bool { return step.State == model.Done })
	return s, err
}

func (a *app) migrateUpCommand() *cobra.Command {
	var yes, detach bool
	c := &cobra.Command{
		Use: "up", Short: "Run the unfinished steps, contract steps included", Args: shell.NoArguments,
		Long: "Request every unfinished step and wait for them. When one is blocked, nothing is requested and the exit code is 5.",
		RunE: func(c *cobra.Command, _ []string) error {
			s, err := a.pendingMigrations(c.Context())
			if err != nil {
				return err
			}
			if len(s.Steps) == 0 {
				return a.Print(migrationResult(s, drawMigrationPlan))
			}
			contracts := slices.ContainsFunc(s.Steps, func(step model.StepStatus) bool { return step.Kind == model.Contract })
			if contracts && !slices.ContainsFunc(s.Steps, isBlocked) {
				if err := a.Confirm(c.Context(), yes, "a contract step cannot be undone, and older builds cannot run after it", "Run it?"); err != nil {
					return err
				}
			}
			if s, err = shell.Call(c.Context(), a.App, (*client.Client).MigrateUp); err == nil && !detach {
				s, err = a.followMigrations(c)
			}
			if err != nil {
				return err
			}
			return a.Print(migrationResult(s, drawMigrations))
		},
	}
	c.Flags().BoolVarP(&yes, "yes", "y", false, "do not ask")
	shell.NoWaitFlag(c, &detach)
	return c
}

// followMigrations waits for the migrations. It tolerates a failover, during which a step is blocked and a daemon may
// not answer.
func (a *app) followMigrations(c *cobra.Command) (model.Status, error) {
	wait, began, shown := migrationWait, time.Now(), ""
	if c.Flags().Changed("timeout") {
		wait = a.Timeout
	}
	for {
		s, err := shell.Call(c.Context(), a.App, (*client.Client).Migrations)
		if err == nil {
			i := slices.IndexFunc(s.Steps, func(step model.StepStatus) bool { return step.State != model.Done })
			if i < 0 {
				return s, nil
			}
			step := s.Steps[i]
			if step.State == model.Failing && time.Since(began) > migrationRetry {
				return s, errMigrationFails.Because("step %s failed: %s", step.Name, step.Error)
			}
			if line := strings.Join(append([]string{step.Name + " is " + string(step.State)}, step.BlockedBy...), ": "); line != shown {
				a.Note("%s", line)
				shown = line
			}
		}
		if time.Since(began) > wait {
			return s, errMigrationPending.Because("the migration steps have not finished after %s", wait)
		}
		select {
		case <-c.Context().Done():
			return s, c.Context().Err()
		case <-time.After(migrationPoll):
		}
	}
}

func migrationResult(s model.Status, draw func(*shell.Painter, model.Status)) shell.Result {
	var names []string
	for _, step := range s.Steps {
		names = append(names, "migration/"+step.Name)
	}
	return shell.Result{Doc: s, Names: names, Draw: func(p *shell.Painter) { draw(p, s) }}
}

func drawMigrations(p *shell.Painter, s model.Status) {
	var rows [][]shell.Cell
	for _, m := range s.Schemas {
		rows = append(rows, shell.Cells(m.Module, shell.Amount(m.Database), shell.Amount(m.Build), cmp.Or(m.OldestBuild, "any")))
	}
	p.Table([]shell.Column{{Head: "SCHEMA"}, {Head: "DATABASE"}, {Head: "THIS BUILD"}, {Head: "OLDEST BUILD"}}, rows)
	p.Line("")
	if len(s.Steps) == 0 {
		p.Line("this build has no backfill or contract step")
		return
	}
	rows = nil
	for _, step := range s.Steps {
		rows = append(rows, shell.Cells(step.Name, string(step.Kind), string(step.State), shell.Amount(step.Rows), shell.Amount(step.Batches)))
	}
	p.Table([]shell.Column{{Head: "STEP"}, {Head: "KIND"}, {Head: "STATE"}, {Head: "ROWS"}, {Head: "BATCHES", Drop: 1}}, rows)
	for _, step := range s.Steps {
		drawObstacles(p, step, step.Name+": ")
	}
}

func drawObstacles(p *shell.Painter, step model.StepStatus, prefix string) {
	for _, obstacle := range step.BlockedBy {
		p.Hanging(4, "  %s%s", prefix, obstacle)
	}
	if step.Error != "" {
		p.Hanging(4, "  %sthe last try failed: %s", prefix, step.Error)
	}
}

func drawMigrationPlan(p *shell.Painter, s model.Status) {
	if len(s.Steps) == 0 {
		p.Line("nothing to do: no backfill or contract step is pending")
	}
	for _, step := range s.Steps {
		p.Hanging(2, "%s (%s, %s): %s", step.Name, string(step.Kind), string(step.State), step.Summary)
		drawObstacles(p, step, "- ")
		for line := range strings.SplitSeq(strings.TrimSpace(step.SQL), "\n") {
			p.Line("    %s", strings.TrimSpace(line))
		}
	}
}
