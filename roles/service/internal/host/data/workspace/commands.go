// This file runs the commands that read or fill a service's data.

package workspace

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// LoadLimit is only a last resort, because the coordinator ends a restore after backup.timeout.
	LoadLimit = 24 * time.Hour
	// AskLimit is how long a restore waits for the passwords of a server or a snapshot. Both may be broken.
	AskLimit = time.Minute
	// maxAnswer limits the output that the keeper reads from a service's command, in bytes.
	maxAnswer = 4 << 20
)

// Command returns a command that may run for so long, in a container beside the service.
func Command(rev model.Revision, argv []string, limit time.Duration) process.Command {
	until := time.Now().Add(limit + time.Duration(rev.Service.Drain))
	return process.Command{Purpose: process.Load, Argv: argv, Until: until, Started: func() {}}
}

// Ask runs a command of a revision with the given input, and returns its output. Neither reaches a log.
func (w Workspace) Ask(
	ctx context.Context, rev model.Revision, argv []string, input []byte, limit time.Duration,
) ([]byte, error) {
	return w.askWith(ctx, rev, argv, process.Attachment{Input: bytes.NewReader(input)}, limit)
}

// Feed runs a command that reads a large input, such as an archive.
func (w Workspace) Feed(ctx context.Context, rev model.Revision, argv []string, input io.Reader) error {
	_, err := w.askWith(ctx, rev, argv, process.Attachment{Input: input, Bulk: true}, LoadLimit)
	return err
}

func (w Workspace) askWith(
	ctx context.Context, rev model.Revision, argv []string, streams process.Attachment, limit time.Duration,
) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	answer, complaint := tail.New(maxAnswer), tail.New(1000)
	c := Command(rev, argv, limit)
	c.Isolated = true // Our scripts reach their server through its socket.
	streams.Output, streams.Errors = answer, complaint
	c.Copy, c.Attached = io.Discard, &streams
	if err := w.Runner.Run(ctx, rev, c, new(output.Tail)); err != nil {
		return nil, fmt.Errorf("%w: %s", err, bytes.TrimSpace(complaint.Bytes()))
	}
	return answer.Bytes(), nil
}

// WithOutput adds what a command has said about its failure to its error.
func WithOutput(err error, last *output.Tail) error {
	if line := last.Cause(); line != "" {
		return fmt.Errorf("%w: %s", err, line)
	}
	return err
}

// ExitCode returns the exit code of the command that an error is about, or 0.
func ExitCode(err error) int {
	exit, _ := errors.AsType[process.ExitError](err)
	return exit.Code
}
