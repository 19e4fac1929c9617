// This file reports the end of env restore --take-over.

package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// awaitTakeOver waits for a restore that has also succeeded if it leaves the database's tables alone.
func (a *app) awaitTakeOver(c *cobra.Command, r model.Rollout) error {
	r, err := a.awaitRollout(c, r)
	if err != nil {
		return err
	}
	if !r.Survived {
		return a.printRollout(c, r, true, model.Live)
	}
	result := rolloutOutcome(r, false)
	result.Draw = func(p *shell.Painter) {
		p.Prose("%s: the database of %s is this fleet's, and keeps its rows", p.Good("taken over"), r.Environment)
	}
	return a.Print(result)
}
