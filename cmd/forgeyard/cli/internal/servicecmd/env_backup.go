// This file runs a backup or a check of the repository, and prints its result in a few lines.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// These limit the end of a failed backup's output that is printed.
const failureLines, failureWidth = 8, 200

// backUp takes a backup. It first waits for one that is running, which may lack the latest writes.
func (a *app) backUp(ctx context.Context, name string, wait bool) error {
	if !wait {
		return a.runTask(ctx, name, model.BackupTask, false)
	}
	if err := a.awaitOpenTask(ctx, name, model.BackupTask, "backup"); err != nil {
		return err
	}
	c, err := shell.Call3(ctx, a.App, (*client.Client).RunTask, "", name, model.BackupTask)
	if err == nil {
		c, err = a.awaitCommand(ctx, c)
	}
	if err != nil {
		return err
	}
	brief := c
	brief.Log = backupExcerpt(c)
	if c.State == model.CommandSucceeded {
		brief.Log += a.lastSnapshot(ctx, name)
	} else {
		brief.Reason = "" // The verdict has it.
	}
	result := commandResult(c)
	result.Draw = commandResult(brief).Draw
	if err := a.Print(result); err != nil {
		return err
	}
	return verdict(a, c)
}

// lastSnapshot describes the snapshot that a backup has just taken. The backup has succeeded even if that fails.
func (a *app) lastSnapshot(ctx context.Context, name string) string {
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	if err != nil || e.Data == nil || e.Data.Backup == nil || e.Data.Backup.Last == nil {
		return ""
	}
	return fmt.Sprintf("snapshot %s saved, %s\n", e.Data.Backup.Last.ID, render.Bytes(e.Data.Backup.Last.Bytes))
}

// backupExcerpt returns the keeper's own notes from a backup's log, and after a failure also its last lines.
func backupExcerpt(c model.Command) string {
	var excerpt strings.Builder
	lines := slices.Collect(strings.Lines(c.Log))
	failed := c.State != model.CommandSucceeded
	for i, line := range lines {
		if note, isNote := strings.CutPrefix(line, "== "); isNote {
			fmt.Fprintln(&excerpt, strings.TrimSpace(note))
		} else if failed && i >= len(lines)-failureLines {
			fmt.Fprintf(&excerpt, "%.*s\n", failureWidth, strings.TrimSpace(line))
		}
	}
	if failed && c.Log != "" {
		fmt.Fprintf(&excerpt, "the whole output: forgeyard env tasks %s --log %s\n", c.Environment, c.ID)
	}
	return excerpt.String()
}

// awaitOpenTask waits for a run of a task that is in progress. `what` names the task for the user.
func (a *app) awaitOpenTask(ctx context.Context, name, task, what string) error {
	e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, name)
	for _, t := range e.Tasks {
		if t.Name != task || t.Open == nil {
			continue
		}
		isAbsent := func(h model.HostStatus) bool { return !h.Present && (t.Open.Host == "" || h.Name == t.Open.Host) }
		if slices.ContainsFunc(e.Hosts, isAbsent) { // The daemon's refusal of a second run says what to do.
			return nil
		}
		a.Note("waiting for the %s that is in progress", what)
		_, err = a.awaitCommand(ctx, *t.Open)
	}
	return err
}
