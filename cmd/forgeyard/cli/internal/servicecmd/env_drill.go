// This file implements env backup --drill.

package servicecmd

import (
	"context"
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

var errDrill = &access.Fault{Status: http.StatusConflict, Code: "FY-SVC-056", Message: "the drill has not passed"}

// drill runs a drill, and says what it has shown.
func (a *app) drill(ctx context.Context, name string, wait bool) error {
	if !wait {
		return a.runTask(ctx, name, model.BackupDrillTask, false)
	}
	// A drill that the schedule has started may be restoring an older snapshot.
	if err := a.awaitOpenTask(ctx, name, model.BackupDrillTask, "drill"); err != nil {
		return err
	}
	c, err := shell.Call3(ctx, a.App, (*client.Client).RunTask, "", name, model.BackupDrillTask)
	if err != nil {
		return err
	}
	a.Note("restoring the newest snapshot of %s beside the live service", name)
	if c, err = a.awaitCommand(ctx, c); err != nil {
		return err
	}
	result := commandResult(c)
	result.Draw = func(*shell.Painter) {} // A failure is said once, by the error.
	if c.State == model.CommandSucceeded {
		e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
		if err != nil {
			return err
		}
		result.Draw = func(p *shell.Painter) {
			for _, warning := range c.Warnings() {
				p.Prose("warning: %s", warning)
			}
			p.Line("%s", drillVerdict(e))
		}
	}
	if err := a.Print(result); err != nil {
		return err
	}
	switch c.State {
	case model.CommandSucceeded:
		return nil
	case model.CommandFailed:
		return errDrill.Because("the drill could not restore the backup of %s: %s", name, c.Reason).
			Hinted("the live data is unchanged; see the drill's output: forgeyard env tasks %s --log %s", name, c.ID)
	}
	return errDrill.Because("the drill was skipped: %s", c.Reason).Hinted("fix the cause, and try again: forgeyard env backup %s --drill", name)
}

// drillVerdict describes the drill that has just passed.
func drillVerdict(e model.Environment) string {
	text := "the drill of " + e.Name + " has passed"
	if d := e.Data; d != nil && d.Backup != nil && d.Backup.Drill != nil && d.Backup.Drill.Passed != nil {
		passed := d.Backup.Drill.Passed
		text += ": snapshot " + passed.Snapshot.Summary() + " was restored in " + time.Duration(passed.Took).Round(time.Second).String()
		if passed.Proof != nil {
			text += "; " + passed.Proof.Summary()
		}
	}
	return text
}
