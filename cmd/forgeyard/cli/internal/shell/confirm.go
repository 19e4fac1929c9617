// This file asks for confirmation before an action that is hard to undo. --yes answers the prompt in advance.

package shell

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/forgeyard/forgeyard/transport/textfile"
)

// UntilInterrupted runs a blocking read, but returns early when ctx is done, because a terminal or an
// idle pipe may block forever. An abandoned read continues until the process exits.
func UntilInterrupted[T any](ctx context.Context, read func() (T, error)) (T, error) {
	type answer struct {
		value T
		err   error
	}
	done := make(chan answer, 1)
	go func() {
		var got answer
		got.value, got.err = read()
		done <- got
	}()
	select {
	case got := <-done:
		return got.value, got.err
	case <-ctx.Done():
		var none T
		return none, ctx.Err()
	}
}

func (a *App) noteFleet() { a.Note("fleet: %s", strings.Join(a.EndpointNames(), ", ")) }

// Confirm asks the user for confirmation. Without a terminal, or with --no-input, it refuses with exit code 5.
func (a *App) Confirm(ctx context.Context, yes bool, danger, question string) error {
	if yes {
		return nil
	}
	if !a.IO.InTTY || !a.IO.OutTTY || a.NoInput {
		return &Refusal{Message: danger, Hint: "add --yes when that is intended"}
	}
	if a.folder == "" { // Show which fleet is affected only for API commands. Commands that work on a fleet's folder already name the affected machines.
		a.noteFleet()
	}
	for line := range strings.SplitSeq(danger, "\n") {
		a.Note("%s", line)
	}
	if _, err := fmt.Fprintf(a.IO.Err, "%s [y/N] ", question); err != nil {
		return err
	}
	answer, err := UntilInterrupted(ctx, a.ReadLine)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if answer = strings.ToLower(strings.TrimSpace(answer)); err == nil && (answer == "y" || answer == "yes") {
		return nil
	}
	return &Refusal{Message: "not confirmed; nothing was changed"}
}

// AskForName asks the user to type a name to confirm a dangerous action. Without a terminal it refuses, with exit code
// 5.
func (a *App) AskForName(ctx context.Context, danger, name string) (string, error) {
	if !a.IO.InTTY || !a.IO.OutTTY || a.NoInput {
		return "", &Refusal{Message: danger, Hint: "add --confirm " + name + " when that is intended"}
	}
	if a.api != nil { // Name the fleet in the prompt only if the command calls its API. The other commands work on a stopped node's files or on a backup.
		a.noteFleet()
	}
	if _, err := fmt.Fprintf(a.IO.Err, "%s\nType %s to confirm: ", Clean(danger), Clean(name)); err != nil {
		return "", err
	}
	answer, _ := UntilInterrupted(ctx, a.ReadLine)
	if ctx.Err() != nil {
		return "", ctx.Err()
	}
	if strings.TrimSpace(answer) != name {
		return "", &Refusal{Message: "not confirmed; nothing was changed"}
	}
	return name, nil
}

// ReadLine reads an answer from standard input. Input without a newline ends with io.EOF, after textfile.MaxSize bytes
// at the latest.
func (a *App) ReadLine() (string, error) {
	return bufio.NewReader(io.LimitReader(a.IO.In, textfile.MaxSize)).ReadString('\n')
}
