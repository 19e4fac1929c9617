// This file implements env restore --at, and what the other commands say about the log of a PostgreSQL.

package servicecmd

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// setMoment makes a request restore the time of --at, unless that is "".
func setMoment(in *model.RestoreRequest, at string) error {
	if at == "" {
		return nil
	}
	if in.Snapshot != "" {
		return shell.Usagef("quote a time that has a space, as in --at '2027-01-05 14:39'",
			"give either a snapshot or --at, but %.40q is there too", in.Snapshot)
	}
	m, err := envops.ReadMoment(at, time.Now())
	if err != nil {
		return shell.Usagef("nothing was changed", "--at: %v", err)
	}
	in.Snapshot = m.ID()
	return nil
}

// logOf returns the state of an environment's log, which is zero if it has none or cannot be read.
func (a *app) logOf(ctx context.Context, name string) (log model.LogStatus, home string) {
	e, _ := shell.Call1(ctx, a.App, (*client.Client).Environment, name) // The command's own request reports an error.
	if e.Data == nil || e.Data.Backup == nil || e.Data.Backup.Log == nil {
		return log, ""
	}
	return *e.Data.Backup.Log, e.Data.Home
}

// momentLoss says what the restore of a moment discards.
func (a *app) momentLoss(ctx context.Context, name, source string, m model.Moment) string {
	loss := fmt.Sprintf("the data goes back to that of %s at %s", source, envops.DescribeTime(m.Time.Local()))
	if source == name {
		loss += ", which discards every later write"
	} else {
		loss += ", which discards all data of " + name
	}
	if log, _ := a.logOf(ctx, source); len(log.Unlogged) > 0 {
		loss += "; these unlogged tables will be empty: " + strings.Join(log.Unlogged, ", ")
	}
	return loss
}

// takesEndOfLog reports whether a restore onto a host, which may be "", is of data that this host does not have.
func (a *app) takesEndOfLog(ctx context.Context, name, to string) bool {
	log, home := a.logOf(ctx, name)
	return len(log.Spans) > 0 && (to != "" && to != home || log.IsLost)
}

// logFacts returns the lines of the status about the log, which may be nil.
func logFacts(log *model.LogStatus) [][2]string {
	if log == nil {
		return nil
	}
	return [][2]string{{"continuous", log.Summary(shell.Stamp)}, {"any moment", log.Restorable(shell.Stamp)}}
}

func (a *app) noteMoments(ctx context.Context, name string) {
	if log, _ := a.logOf(ctx, name); len(log.Spans) > 0 {
		a.Note("any moment %s can be restored too: forgeyard env restore %s --at TIME",
			log.Restorable(shell.Stamp), name)
	}
}
