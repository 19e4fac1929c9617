// Tasks and the commands of `env exec`: the keeper claims each one, runs it once within its lease, and reports its end.

package keeper

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	claimTimeout = 10 * time.Second
	// endsPerReport keeps a report small. The other ends follow once the coordinator has stored these.
	endsPerReport = 4
)

// once is a command that the order names, or that still runs.
type once struct {
	nonce    string
	revision *model.Revision // while a claim is under way or the command runs
	granted  *wire.Grant
	failures int
	retryAt  time.Time
}

// runCommands claims the commands that are offered, and forgets those that the coordinator is done with.
func (e *environment) runCommands() {
	if e.order == nil {
		return
	}
	named := e.order.Commands
	e.Ended = slices.DeleteFunc(e.Ended, func(r wire.CommandReport) bool { return !slices.Contains(named, r.ID) })
	maps.DeleteFunc(e.commands, func(id string, c *once) bool { return c.revision == nil && !slices.Contains(named, id) })
	for _, id := range named {
		if e.Base == nil || slices.ContainsFunc(e.Ended, func(r wire.CommandReport) bool { return r.ID == id }) {
			continue
		}
		if e.commands[id] == nil {
			e.commands[id] = &once{nonce: rand.Text()}
		}
		if c, base := e.commands[id], *e.Base; c.revision == nil && e.due(c.retryAt) {
			c.revision = &base.Revision
			e.work.Go(func() { e.attemptCommand(id, c, base) })
		}
	}
}

func (e *environment) attemptCommand(id string, c *once, i wire.Instance) {
	asked := time.Now()
	grant, err := e.claim(wire.Claim{Command: id, Instance: i.ID, Nonce: c.nonce})
	end := wire.CommandReport{ID: id, State: model.CommandLost, Reason: "the host or its keeper restarted while it ran"}
	switch {
	case err == nil:
		e.post(func() { c.granted = &grant })
		end = e.runGranted(id, grant, i.Revision, asked.Add(time.Duration(grant.Timeout)))
	case !errors.Is(err, errClaimRefused):
		e.post(func() {
			c.revision, c.retryAt = nil, time.Now().Add(backoff.Delay(c.failures, 100*time.Millisecond, 2*time.Second))
			c.failures++
		})
		return
	}
	if e.ctx.Err() == nil { // otherwise the next keeper reports it as lost
		e.post(func() { delete(e.commands, id); e.Ended = append(e.Ended, end) })
	}
}

var errClaimRefused = errors.New("the command was started before, or is no longer this host's")

func (e *environment) claim(c wire.Claim) (grant wire.Grant, err error) {
	ctx, cancel := context.WithTimeout(e.ctx, claimTimeout)
	defer cancel()
	d, err := e.link.Fetch(ctx, c.Fetch(e.name))
	if err != nil {
		return grant, err
	}
	defer d.Conn.Close()
	defer context.AfterFunc(ctx, func() { _ = d.Conn.Close() })()
	if d.Answer.Error != "" && !d.Answer.Retry {
		return grant, errClaimRefused
	}
	err = json.NewDecoder(io.LimitReader(d.Conn, 4<<20)).Decode(&grant)
	return grant, err
}

// runGranted runs a command, which gets SIGTERM at until.
func (e *environment) runGranted(id string, g wire.Grant, rev model.Revision, until time.Time) wire.CommandReport {
	ctx, cancel := context.WithDeadlineCause(e.ctx, until, fmt.Errorf("it did not end within %s", time.Duration(g.Timeout)))
	defer cancel()
	ctx, abandon := context.WithCancelCause(ctx)
	defer abandon(nil)
	var log commandLog
	c := Command{Purpose: Task, Name: g.Task, Argv: rev.Service.Tasks[g.Task].Run, Until: until.Add(time.Duration(rev.Service.Drain)), Started: func() {}, copy: &log}
	if g.Task == "" {
		s := e.openStream(id, g.ExecRequest, abandon)
		defer s.end()
		c.Purpose, c.Argv, c.Attached = Exec, g.Run, s.attachment()
	}
	err := ctx.Err()
	if err == nil {
		err = e.runCommand(ctx, rev, c, new(output.Tail))
	}
	end := wire.CommandReport{ID: id, Task: g.Task, State: model.CommandSucceeded, ExitCode: new(0), Log: log.String()}
	if exit := (ExitError{}); errors.As(err, &exit) {
		end.ExitCode = &exit.Code
	} else if err != nil {
		end.ExitCode = nil
	}
	if err = cmp.Or(context.Cause(ctx), err); err != nil {
		end.State, end.Reason = model.CommandFailed, err.Error()
	}
	return end
}

func (e *environment) reportCommands() (reports []wire.CommandReport) {
	for _, id := range slices.Sorted(maps.Keys(e.commands)) {
		if g := e.commands[id].granted; g != nil {
			reports = append(reports, wire.CommandReport{ID: id, Task: g.Task, State: model.CommandRunning})
		}
	}
	return append(reports, e.Ended[:min(len(e.Ended), endsPerReport)]...)
}

// commandRevisions returns the revisions that commands use, which must stay on disk.
func (e *environment) commandRevisions() (revisions []*model.Revision) {
	for _, c := range e.commands {
		if c.revision != nil {
			revisions = append(revisions, c.revision)
		}
	}
	return revisions
}

// commandLog keeps the end of a command's output.
type commandLog struct {
	mu   sync.Mutex
	text []byte
}

func (l *commandLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.text = append(l.text, p...)
	l.text = l.text[max(0, len(l.text)-wire.MaxCommandLog):]
	return len(p), nil
}

func (l *commandLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return string(l.text)
}
