// This file defines where the package reports what it is doing.

package releasefiles

import (
	"io"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

// Output receives notes and the progress of uploads.
type Output struct {
	Note func(format string, args ...any)
	// Quiet leaves out the progress, because a program reads the command's output.
	Quiet bool
	// Terminal is where one line of progress is redrawn. If it is nil, the progress is noted every few seconds.
	Terminal io.Writer
}

// OutputOf returns the Output of a command.
func OutputOf(a *shell.App) Output {
	out := Output{Note: a.Note, Quiet: a.Structured()}
	if a.IO.ErrWidth > 0 && a.IO.Getenv("TERM") != "dumb" {
		out.Terminal = a.IO.Err
	}
	return out
}
