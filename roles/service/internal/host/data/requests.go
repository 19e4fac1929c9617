// This file answers the commands that the host runs itself on an environment's data.

package data

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/changes"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Answer implements tasks.Backups. It is safe for concurrent use.
func (d *Data) Answer(ctx context.Context, rev model.Revision, r model.DataRequest, c process.Command) error {
	if c.Attached.Input == nil {
		c.Attached.Input = new(bytes.Reader)
	}
	switch {
	case r.Tunnel != nil:
		return d.tunnel(ctx, rev, *r.Tunnel, c.Attached)
	case r.Past != nil:
		return d.runInPast(ctx, rev, *r.Past, c)
	case r.Changes == nil && r.Revert == nil:
		return errors.New("this keeper does not know that request; upgrade it")
	}
	source, err := d.source(ctx, rev, c.Attached.Errors)
	if err != nil {
		return err
	}
	if r.Revert != nil {
		name, a := d.workspace.Folder.Environment(), c.Attached
		return changes.Reverter{Source: source, Environment: name, In: a.Input, Out: a.Output}.Run(ctx, *r.Revert)
	}
	list, err := changes.Find(ctx, source, *r.Changes)
	if err != nil {
		return err
	}
	return json.NewEncoder(c.Attached.Output).Encode(list)
}

func (d *Data) runInPast(ctx context.Context, rev model.Revision, r model.PastRequest, c process.Command) error {
	moment, ok := restorepoint.ParseMoment(r.Moment)
	if !ok || len(r.Run) == 0 {
		return errors.New("the request lacks a moment or a command")
	}
	notes := c.Attached.Errors
	if c.Attached.Terminal != nil {
		notes = rawTerminal{notes}
	}
	return d.Restores.Visit(ctx, rev, moment, notes, func(ctx context.Context, s scratch.Server) error {
		env := map[string]string{}
		if server, err := s.Server(s.Rev); err == nil && s.Rev.Service.HasLog() {
			env["PGUSER"], env["PGDATABASE"] = server.Config.User, server.Config.Database
			env["PGOPTIONS"] = "-c default_transaction_read_only=on"
		}
		maps.Copy(env, c.Env)
		c.Argv, c.Env = r.Run, env
		return s.Runner.Run(ctx, s.Rev, c, new(output.Tail))
	})
}

// rawTerminal writes lines to a terminal that does not return the cursor by itself.
type rawTerminal struct{ io.Writer }

func (t rawTerminal) Write(p []byte) (int, error) {
	_, err := t.Writer.Write(bytes.ReplaceAll(p, []byte("\n"), []byte("\r\n")))
	return len(p), err
}

func (d *Data) source(ctx context.Context, rev model.Revision, notes io.Writer) (changes.Source, error) {
	if rev.External != nil {
		return changes.InFleet(d.workspace, rev, notes)
	}
	return changes.InContainer(ctx, d.wal, func(
		ctx context.Context, at restorepoint.Moment, use func(pglog.Server) error,
	) error {
		return d.Restores.Visit(ctx, rev, at, notes, func(_ context.Context, s scratch.Server) error {
			server, err := s.Server(s.Rev)
			if err != nil {
				return err
			}
			return use(server)
		})
	})
}
