// This file exports the restart of an environment for other command groups, such as `secret`.

package servicecmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Restart does what env restart --wait does. It prints the rollout only if the output is for people, so that the caller's JSON
// stays valid.
func Restart(invocation *shell.App, c *cobra.Command, environment string) error {
	a := &app{invocation}
	if err := a.confirmRollout(c.Context(), environment, model.Restart, "", false); err != nil {
		return err
	}
	r, err := shell.Call(c.Context(), a.App, func(c *client.Client, ctx context.Context) (model.Rollout, error) {
		return c.RequestRollout(ctx, "", environment, model.Restart, model.RolloutRequest{})
	})
	if err != nil {
		return err
	}
	if out := a.IO.Out; a.Structured() {
		a.IO.Out = a.IO.Err
		defer func() { a.IO.Out = out }()
	}
	return a.printRollout(c, r, true, model.Live)
}
