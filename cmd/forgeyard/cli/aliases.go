// This file re-exports names from the CLI's internal packages: the terminal, the exit codes and the types of the commands' output.

package cli

import (
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/runcmd"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// These types are defined and documented in the internal packages.
type (
	Event           = runcmd.Event
	Fetched         = runcmd.Fetched
	FetchedDocument = runcmd.FetchedDocument
	IO              = shell.IO
	LogLine         = runcmd.LogLine
)

// Constants that the internal packages define and document.
const (
	ExitDegraded    = shell.ExitDegraded
	ExitDenied      = shell.ExitDenied
	ExitFailed      = shell.ExitFailed
	ExitInterrupted = shell.ExitInterrupted
	ExitOK          = shell.ExitOK
	ExitRefused     = shell.ExitRefused
	ExitUnhealthy   = shell.ExitUnhealthy
	ExitUnknown     = shell.ExitUnknown
	ExitUsage       = shell.ExitUsage
)

// System forwards to [shell.System].
func System() IO { return shell.System() }
