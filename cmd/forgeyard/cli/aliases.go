// This file re-exports names from the CLI's internal packages: the terminal, the exit codes and the types of the commands' output.

package cli

import (
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// These types are defined and documented in the internal packages.
type (
	IO = shell.IO
)

// Constants that the internal packages define and document.
const (
	ExitDenied      = shell.ExitDenied
	ExitFailed      = shell.ExitFailed
	ExitInterrupted = shell.ExitInterrupted
	ExitOK          = shell.ExitOK
	ExitRefused     = shell.ExitRefused
	ExitUnknown     = shell.ExitUnknown
	ExitUsage       = shell.ExitUsage
)

// System forwards to [shell.System].
func System() IO { return shell.System() }
