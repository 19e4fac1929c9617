// This file says where the data is that a restore has replaced.

package servicecmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func describeDiscarded(all ...model.Discarded) (lines []string) {
	for _, d := range all {
		if d.Warning != "" {
			lines = append(lines, fmt.Sprintf("warning: %s: %s", d.Environment, d.Warning))
		}
		if d.Failure != "" {
			lines = append(lines,
				fmt.Sprintf("warning: the discarded data of %s was not backed up: %s", d.Environment, d.Failure))
		}
		if d.Snapshot != "" {
			lines = append(lines,
				fmt.Sprintf("the discarded data of %s is in its snapshot %s", d.Environment, d.Snapshot))
		}
		if d.Database != "" {
			until := "until you run there"
			if d.Snapshot != "" {
				until = "for seven days; to delete it now, run there"
			}
			lines = append(lines, fmt.Sprintf(`the server of %s keeps the discarded data %s: DROP DATABASE "%s"`,
				d.Environment, until, strings.ReplaceAll(d.Database, `"`, `""`)))
		}
		switch f := d.Folder; {
		case f == nil:
		case d.Snapshot != "":
			lines = append(lines, fmt.Sprintf(
				"it also takes %s of disk on %s for seven days; to delete it there now: sudo rm -r %s",
				render.Bytes(f.Bytes), f.Host, f.Path))
		default:
			lines = append(lines, fmt.Sprintf("the discarded data of %s takes %s on %s, in the folder %s",
				d.Environment, render.Bytes(f.Bytes), f.Host, f.Path))
		}
	}
	return lines
}

// backupsHaveEnded judges the wait for the backups that follow restores.
func backupsHaveEnded(all ...model.Discarded) (done bool, status string, _ error) {
	for _, d := range all {
		if d.Pending {
			return false, d.Environment + " serves again, and is being backed up", nil
		}
	}
	return true, "", nil
}

// endOfData says from when on a snapshot lacks the writes. Discarded data is backed up some time after it was
// replaced, so the time of its snapshot would understate the loss.
func (a *app) endOfData(ctx context.Context, s model.Snapshot) string {
	if s.DiscardedBy == "" {
		return shell.Stamp(s.Time)
	}
	r, _ := shell.Call1(ctx, a.App, (*client.Client).Rollout, s.DiscardedBy) // A recovery may have lost its record.
	for _, start := range r.Phases {
		if start.Phase == model.Apply {
			return shell.Stamp(start.At)
		}
	}
	return "a restore replaced that data, some time before " + shell.Stamp(s.Time)
}

// noteDiscarded waits for the backups that follow a restore, and says where the replaced data is.
func (a *app) noteDiscarded(ctx context.Context, r model.Rollout) {
	read := func(ctx context.Context) (model.Discarded, error) {
		e, err := shell.Call1(ctx, a.App, (*client.Client).Environment, r.Environment)
		if e.Data == nil || e.Data.Discarded == nil || e.Data.Discarded.Rollout != r.ID {
			return model.Discarded{}, err
		}
		return *e.Data.Discarded, err
	}
	d, err := envops.Await(ctx, a.progress, read, func(d model.Discarded) (bool, string, error) {
		return backupsHaveEnded(d)
	})
	if err != nil {
		a.Note("warning: cannot tell whether the discarded data was backed up: %v", err)
	}
	for _, line := range describeDiscarded(d) {
		a.Note("%s", line)
	}
}

// whatIsSetAside says what a restore does with the present data.
func (a *app) whatIsSetAside(ctx context.Context, name string) string {
	e, _ := shell.Call1(ctx, a.App, (*client.Client).Environment, name) // The restore itself reports an error.
	if e.Settings.IsDisposable() {
		return "the copy's present data is erased"
	}
	if e.Settings.External == nil {
		return "the present volumes are set aside"
	}
	text := "the present database stays on its server under another name, and its connections are ended"
	if e.Data != nil && e.Data.Backup != nil && e.Data.Backup.Last != nil {
		text += fmt.Sprintf("; that server needs room for about %s more",
			render.Bytes(model.RoomToLoad(*e.Data.Backup.Last)))
	}
	return text
}
