// This file runs the commands for an external database.

package workspace

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/tasks"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// OpenExternal returns the external database of a revision.
func (w Workspace) OpenExternal(rev model.Revision) (dumps.Database, error) {
	values, err := w.Secrets.Values(rev)
	if err != nil {
		return dumps.Database{}, err
	}
	return dumps.Open(rev.Service, *rev.External, values[rev.External.URLSecret])
}

// ServerInFleet returns the fleet's Patroni, with the login of an environment whose database is there.
func (w Workspace) ServerInFleet(rev model.Revision) (pglog.Server, error) {
	if rev.External.Disk == "" {
		return pglog.Server{}, errors.New("its database is at a provider, whose server and WAL are not ours; " +
			"use the provider's tools, or restore a snapshot into a copy")
	}
	db, err := w.OpenExternal(rev)
	if err != nil {
		return pglog.Server{}, err
	}
	config, err := pgx.ParseConfig(db.Login().URL())
	if err != nil {
		return pglog.Server{}, errors.New("the secret " + rev.External.URLSecret + " cannot be used")
	}
	config.Database = db.Login().Database()
	return pglog.Server{Config: config, Shared: true}, nil
}

// scriptError is a script's own account of its failure.
type scriptError struct {
	said  string
	cause error
}

func (e scriptError) Error() string { return cmp.Or(e.said, e.cause.Error()) }
func (e scriptError) Unwrap() error { return e.cause }

// RunExternal runs one of a database's commands for a task, and returns its output, even after a failure.
func (w Workspace) RunExternal(
	ctx context.Context, job tasks.BackupJob, db dumps.Database, argv []string,
) ([]byte, error) {
	answer, complaint := tail.New(maxAnswer), tail.New(1000)
	err := w.Runner.Run(ctx, job.Revision, process.Command{
		Purpose: process.Task, Name: job.Task, Argv: argv, Env: db.Env(), Until: job.Until, Disposable: true,
		Started: func() {}, Copy: job.Log,
		Attached: &process.Attachment{Input: strings.NewReader(""), Output: answer, Errors: complaint},
	}, new(output.Tail))
	switch {
	case err == nil:
		return answer.Bytes(), nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	said := strings.TrimPrefix(strings.TrimSpace(string(complaint.Bytes())), "error: ")
	return answer.Bytes(), scriptError{said, err}
}

// Owner returns this environment, in the fleet that has sent a repository's settings.
func (w Workspace) Owner(settings wire.Repository) dumps.Owner {
	origin := settings.Origin
	return dumps.Owner{Environment: w.Folder.Environment(), Fleet: origin.Fleet, Generation: origin.Generation}
}
