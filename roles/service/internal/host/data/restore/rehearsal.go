// This file is the drill of a database elsewhere. The real server rehearses a restore without the rows, which shows
// what only a provider knows. Then a server in the scratch folder stands in for it, and loads the snapshot as the same
// role, with the same memberships.

package restore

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
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// planDrill says what a drill runs in the scratch folder. It fails if no restore of an external database could succeed.
func (r *Restores) planDrill(ctx context.Context, job tasks.BackupJob) (drillPlan, error) {
	if job.Revision.External == nil {
		return drillPlan{rev: job.Revision, fillerOf: scratch.FillerOf}, nil
	}
	db, err := r.OpenExternal(job.Revision)
	if err != nil {
		return drillPlan{}, err
	}
	_, _ = fmt.Fprintln(job.Log, "== rehearsing a restore on the server, without the rows")
	step := restoreStep{Restores: r, job: job, db: db}
	step.job.Log = io.Discard // The output has the names of other teams' roles.
	said, err := step.run(ctx, db.Rehearse())
	// Whether the snapshot loads matters most while the server is gone.
	if workspace.ExitCode(err) == dumps.ExitInterrupted {
		unproved := tasks.Skipped("the snapshot loads into a new server, but no restore was rehearsed: " + err.Error())
		return drillPlan{rev: asServer(job.Revision), fillerOf: scratch.FillerOf, unproved: unproved}, nil
	}
	if err != nil {
		_, _ = fmt.Fprintf(job.Log, "%s%v\n", said, err)
		return drillPlan{}, err
	}
	rehearsal := dumps.ReadRehearsed(said)
	for _, warning := range rehearsal.Warnings {
		_, _ = fmt.Fprintln(job.Log, model.LogWarning+warning)
	}
	return drillPlan{rev: asServer(job.Revision), fillerOf: func(s model.Snapshot) scratch.Filler {
		if !s.Dump {
			return scratch.FromFiles{}
		}
		return asStandIn{scratch.FromDump{Snapshot: s}, rehearsal, job.Log}
	}}, nil
}

// asServer returns a revision that runs a server in the place of the one elsewhere. It does not get the URL.
func asServer(rev model.Revision) model.Revision {
	env := map[string]string{"POSTGRES_PASSWORD": rand.Text()}
	maps.Copy(env, rev.Env)
	rev.External, rev.Service.Secrets, rev.Stored = nil, nil, model.StoredSecrets{}
	rev.Env, rev.Listen = env, fmt.Sprint(":", cmp.Or(rev.Service.Port, scratch.Port))
	return rev
}

// asStandIn loads a dump with the script and the role of a restore elsewhere.
type asStandIn struct {
	scratch.FromDump
	rehearsal dumps.Rehearsal
	log       io.Writer
}

func (f asStandIn) Fill(
	ctx context.Context, w workspace.Workspace, rev model.Revision, _ *output.Tail,
) (string, error) {
	said, err := w.Ask(ctx, rev, dumps.LoadAsStandIn(rev, f.Snapshot), f.rehearsal.Roles, workspace.LoadLimit)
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
