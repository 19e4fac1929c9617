// This file runs restic, and handles its locks.

package restic

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// lockPatience is how long a command waits for another restic's lock. It is longer than the 30 minutes after which restic treats an unrenewed lock as stale.
const lockPatience = 35 * time.Minute

// Call is one run of restic.
type Call struct {
	Args           []string
	Env            map[string]string // the repository's address and secrets
	Read           []string          // the folders that restic backs up
	Copies         string            // Contents.Copies; Client.Run shows them to restic, and adds the Exclusions
	SidecarNames   []string          // see Contents
	Root           string            // Contents.Root
	Target         string            // the folder that restic restores into; Client.Run adds the --target option
	Input          io.Reader         // Contents.Input
	Output, Errors io.Writer
	Spent          func(time.Duration) // Observer.Spent
	// Judge takes the error from running restic, and returns nil if the run still counts as successful. An
	// implementation of Run that does further work after a success must use Judge to decide that.
	Judge func(error) error
}

// exitCode returns restic's exit status, or 0 if the error has none.
func exitCode(err error) int {
	var exit interface{ ExitCode() int }
	if errors.As(err, &exit) {
		return exit.ExitCode()
	}
	return 0
}

// once runs restic. Its standard output goes to the log, unless the call sets another destination.
func (c Client) once(ctx context.Context, call Call) (messages, error) {
	var said messages
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := &lineWriter{each: func(line string) {
		if said.add(line); said.rejected() {
			cancel()
		}
	}}
	env := c.variables()
	maps.Copy(env, call.Env)
	call.Env, call.Output, call.Errors = env, cmp.Or(call.Output, c.Log), io.MultiWriter(errs, c.Log, cmp.Or(call.Errors, io.Discard))
	call.Spent = c.Observer.Spent
	call.Judge = func(err error) error {
		errs.flush()
		if exitCode(err) != 0 && said.onlyLabels() {
			return nil
		}
		return err
	}
	err := call.Judge(c.Run(ctx, call))
	return said, c.explain(ctx, said, err)
}

// run runs restic, and waits for the repository's locks.
func (c Client) run(ctx context.Context, call Call) (messages, error) {
	pause, began := backoff.Pause{First: 100 * time.Millisecond, Limit: 30 * time.Second}, time.Now()
	for {
		said, err := c.once(ctx, call)
		if !errors.Is(err, ErrLocked) || time.Since(began) > cmp.Or(c.LockPatience, lockPatience) || pause.Sleep(ctx) != nil {
			return said, err
		}
		c.removeStaleLocks(ctx)
	}
}

// ask runs a read-only restic command without locking the repository, and returns its output.
func (c Client) ask(ctx context.Context, args ...string) ([]byte, error) {
	var answer bytes.Buffer
	_, err := c.once(ctx, Call{Args: append(args, "--no-lock", "--quiet"), Output: &answer})
	return answer.Bytes(), err
}

// removeStaleLocks removes the locks that restic considers stale, and this client's own. The client's caller runs only one restic at a time, so a lock with
// the client's host name was left by a killed process. If the removal fails, the caller finds the repository still locked.
func (c Client) removeStaleLocks(ctx context.Context) {
	unlock := []string{"unlock"}
	if c.Hostname != "" && c.ownsAllLocks(ctx) {
		unlock = append(unlock, "--remove-all")
	}
	_, _ = c.once(ctx, Call{Args: unlock})
}

func (c Client) ownsAllLocks(ctx context.Context) bool {
	listed, err := c.ask(ctx, "list", "locks")
	ids := strings.Fields(string(listed))
	return err == nil && len(ids) > 0 && !slices.ContainsFunc(ids, func(id string) bool {
		var lock struct{ Hostname string }
		answer, err := c.ask(ctx, "cat", "lock", id)
		return err != nil || json.Unmarshal(answer, &lock) != nil || lock.Hostname != c.Hostname
	})
}
