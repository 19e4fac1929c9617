// This file is the drill of a database elsewhere. The real server rehearses a restore without the rows, which shows
// what only a provider knows. Then a server in the scratch folder stands in for it, and loads the snapshot as the same
// role, with the same memberships.

package data

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (e elsewhere) planDrill(ctx context.Context, job tasks.BackupJob) (drillPlan, error) {
	db, err := e.open(job.Revision)
	if err != nil {
		return drillPlan{}, err
	}
	_, _ = fmt.Fprintln(job.Log, "== rehearsing a restore on the server, without the rows")
	step := restoreStep{Backups: e.Backups, job: job, db: db}
	step.job.Log = io.Discard // The output has the names of other teams' roles.
	said, err := step.run(ctx, db.Rehearse())
	if exitCodeOf(err) == dumps.ExitInterrupted { // Whether the snapshot loads matters most while the server is gone.
		unproved := tasks.Skipped("the snapshot loads into a new server, but no restore was rehearsed: " + err.Error())
		return drillPlan{rev: asServer(job.Revision), fillerOf: fillerOf, unproved: unproved}, nil
	}
	if err != nil {
		_, _ = fmt.Fprintf(job.Log, "%s%v\n", said, err)
		return drillPlan{}, err
	}
	rehearsal := dumps.ReadRehearsed(said)
	for _, warning := range rehearsal.Warnings {
		_, _ = fmt.Fprintln(job.Log, model.LogWarning+warning)
	}
	return drillPlan{rev: asServer(job.Revision), fillerOf: func(s model.Snapshot) filler {
		if !s.Dump {
			return fromFiles{}
		}
		return asStandIn{fromDump{s}, rehearsal, job.Log}
	}}, nil
}

// asServer returns a revision that runs a server in the place of the one elsewhere. It does not get the URL.
func asServer(rev model.Revision) model.Revision {
	env := map[string]string{"POSTGRES_PASSWORD": rand.Text()}
	maps.Copy(env, rev.Env)
	rev.External, rev.Service.Secrets, rev.Stored = nil, nil, model.StoredSecrets{}
	rev.Env, rev.Listen = env, fmt.Sprint(":", cmp.Or(rev.Service.Port, scratchPort))
	return rev
}

// asStandIn loads a dump with the script and the role of a restore elsewhere.
type asStandIn struct {
	fromDump
	rehearsal dumps.Rehearsal
	log       io.Writer
}

func (f asStandIn) fill(ctx context.Context, r Restores, rev model.Revision, _ *output.Tail) (string, error) {
	said, err := r.ask(ctx, rev, dumps.LoadAsStandIn(rev, f.snapshot), f.rehearsal.Roles, loadLimit)
	if err != nil {
		return "", fmt.Errorf("%s: %w", process.Load, err)
	}
	warnings := model.Command{Log: string(said)}.Warnings()
	for _, warning := range warnings {
		if !slices.Contains(f.rehearsal.Warnings, warning) {
			_, _ = fmt.Fprintln(f.log, model.LogWarning+warning)
		}
	}
	return strings.Join(warnings, "\n"), nil
}
