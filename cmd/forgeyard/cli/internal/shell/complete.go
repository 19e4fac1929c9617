// This file holds what the shell completions share.

package shell

import (
	"context"
	"time"

	"github.com/spf13/cobra"
)

// CompletionTime is the timeout for querying the fleet during tab completion.
const CompletionTime = 300 * time.Millisecond

// CompleteFlag offers fixed values of a flag.
func CompleteFlag(c *cobra.Command, name string, values []string) {
	// The error is ignored, because this fails only for a flag that does not exist.
	_ = c.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
}

// Suggest calls an API method for tab completion. It returns the zero value if no daemon answers quickly.
func Suggest[T any](c *cobra.Command, a *App, m Method[T]) T {
	ctx := c.Context()
	if ctx == nil {
		ctx = context.Background()
	}
	ctx, cancel := context.WithTimeout(ctx, CompletionTime)
	defer cancel()
	doc, _ := Call(ctx, a, m)
	return doc
}
