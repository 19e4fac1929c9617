// This file decides whether a command waits for the result of the change that it has requested.

package shell

import "github.com/spf13/cobra"

// WaitFlags adds --wait and --detach to a command that waits by default only in a terminal. usage describes --wait.
func WaitFlags(c *cobra.Command, usage string) *cobra.Command {
	c.Flags().Bool("wait", false, usage+" (the default in a terminal)")
	DetachFlag(c, new(bool))
	c.MarkFlagsMutuallyExclusive("wait", "detach")
	return c
}

// DetachFlag adds --detach to a command that waits by default.
func DetachFlag(c *cobra.Command, detach *bool) {
	c.Flags().BoolVar(detach, "detach", false, "return once the request is stored, without waiting for its result")
}

// NoWaitFlag is like DetachFlag, and also accepts that flag's earlier name.
func NoWaitFlag(c *cobra.Command, detach *bool) {
	DetachFlag(c, detach)
	c.Flags().BoolVar(detach, "no-wait", false, "the same as --detach")
	c.Flag("no-wait").Hidden = true
}

// Waits reports whether a command waits for its result. One without WaitFlags never does that by default.
func (a *App) Waits(c *cobra.Command) bool {
	if wait, _ := c.Flags().GetBool("wait"); c.Flags().Changed("wait") {
		return wait
	}
	detach, missing := c.Flags().GetBool("detach")
	return missing == nil && !detach && a.IsAttended()
}

// IsAttended reports whether a person watches the command. Some CI services give their jobs a terminal, and set $CI.
func (a *App) IsAttended() bool {
	isForPeople := a.Format == FormatTable || a.Format == FormatWide
	return a.IO.InTTY && a.IO.OutTTY && isForPeople && !a.NoInput && a.IO.Getenv("CI") == ""
}
