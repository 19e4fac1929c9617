// This file exports the restart of an environment for other command groups, such as `secret`.

package servicecmd

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Restart is the equivalent of `forgeyard env restart --wait`, for use by other commands. It prints
// the rollout only in human-readable output, so that it cannot corrupt the calling command's JSON.
func Restart(invocation *shell.App, c *cobra.Command, environment string) error {
	a := &app{invocation}
	r, err := (&consent{app: a}).requestRollout(c.Context(), "", environment, model.Restart, model.RolloutRequest{})
	if err != nil {
		return err
	}
	if out := a.IO.Out; a.Structured() {
		a.IO.Out = a.IO.Err
		defer func() { a.IO.Out = out }()
	}
	return a.printRollout(c, r, true, model.Live)
}
