// This file handles a host's claim, which is its request for the right to run a one-off command. PostgreSQL grants only one claim for each command, and the
// command's lease begins then.

package gateway

import (
	"context"
	"errors"
	"io"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These SQL statements let a host claim a command before running it. If the reply is lost, the host has
// not started the command and repeats its claim. A repeated claim therefore restarts the command's lease.
const (
	claimable = `(c.id, c.environment, c.host) = ($1, $2, $3) AND (c.state = 'waiting' OR c.state = 'running' AND c.nonce = $4)`
	offerSQL  = `
SELECT c.task, c.request, coalesce(r.instance, ''), coalesce(r.revision - 'files', '{}'), e.settings->'backup',
       (SELECT coalesce(h.report->>'version', '') FROM forge.host_reports h
         WHERE (h.host, h.environment) = (c.host, c.environment) AND h.report ? 'holds')
  FROM forge.commands c JOIN forge.environments e ON e.name = c.environment
  LEFT JOIN forge.host_orders o ON (o.host, o.environment) = (c.host, c.environment)
  LEFT JOIN forge.rollouts r ON r.id = coalesce(o.wanted->>'dormant', e.live)
 WHERE coalesce(e.home->>'host', c.host) = c.host AND ` + claimable
	grantSQL = `
UPDATE forge.commands c SET (state, nonce, version, revision, started_at, lease_until) =
  ('running', $4, $5, $6, coordination.clock(), greatest(c.lease_until, coordination.clock() + $7::interval))
 WHERE ` + claimable
)

var errNotLive = errors.New("the host does not run the live revision, which this command needs")

func (g *Gateway) openGrant(ctx context.Context, host, environment string, claim wire.Claim) (io.ReadCloser, error) {
	var offers []struct {
		Task     string
		Request  record.CommandRequest
		Instance string
		Revision model.Revision
		Backup   *model.Backup
		Held     *string // Held is the version that the host still runs. It is set only if a restored database has no record of that version.
	}
	id, environment, nonce := store.Text(claim.Command, 64), store.Text(environment, 256), store.Text(claim.Nonce, 64)
	if err := g.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &offers, offerSQL, id, environment, host, nonce) }); err != nil {
		return nil, err
	} else if len(offers) == 0 {
		return nil, errNotAssigned
	}
	o := offers[0]
	claimed := wire.ClaimedCommand{Task: o.Task, ExecRequest: o.Request.ExecRequest}
	if step := o.Request.Restore; step != nil {
		var err error
		if claimed.Repository, err = g.repositoryOfStep(ctx, environment, *step); err != nil {
			return nil, err
		}
		claimed.Timeout = model.Duration(claimed.Repository.TimeLimit())
	} else if model.IsBackupTask(o.Task) && o.Backup != nil {
		var err error
		if claimed.Repository, err = g.repository(ctx, environment, *o.Backup); err != nil {
			return nil, err
		}
		claimed.Repository.Discarded, claimed.Repository.Note = o.Request.Discarded, o.Request.Note
		if err := g.addMigrations(ctx, o.Task, claimed.Repository); err != nil {
			return nil, err
		}
		if err := g.addIdentity(ctx, environment, claimed.Repository); err != nil {
			return nil, err
		}
		claimed.Repository.Extra = o.Request.Extra
		if o.Request.Extra || claimed.Repository.Problem(environment) != "" {
			// Old backups must not be deleted after an extra (unscheduled) backup, or if the backup repository has a
			// problem.
			claimed.Repository.Keep = model.Keep{}
		}
		claimed.Timeout = o.Backup.TasksWithLog()[o.Task].Timeout
		if o.Task == model.BackupInterimTask {
			claimed.Timeout = model.Duration(o.Backup.TimeLimit())
		}
	} else if o.Task != "" {
		claimed.Timeout = o.Revision.Service.Tasks[o.Task].Timeout
	}
	// The database was restored, and has no record of the revision that the host runs. Take the backup with the host's revision anyway.
	if claimed.Repository != nil && o.Held != nil {
		o.Instance = claim.Instance
		o.Revision.ID, o.Revision.Version = "", *o.Held
	}
	if o.Instance != claim.Instance || claimed.Timeout == 0 {
		return nil, errNotLive
	}
	switch tag, err := g.Store.Exec(ctx, grantSQL, id, environment, host, nonce, o.Revision.Version, o.Revision.ID, claimed.Lease(o.Revision)); {
	case err != nil:
		return nil, err
	case tag.RowsAffected() == 0:
		return nil, errNotAssigned
	}
	g.Bus.Notify(events.Rollouts)
	return openJSON(claimed)
}

// maxCommandReports limits how many reports of commands are stored for one host and environment.
const maxCommandReports = 64

func storableCommands(reports []wire.CommandReport) []wire.CommandReport {
	reports = reports[:min(len(reports), maxCommandReports)]
	for i := range reports {
		r := &reports[i]
		r.ID, r.Task, r.State = store.Text(r.ID, 64), store.Text(r.Task, 64), model.CommandState(store.Text(string(r.State), 64))
		// Allow three times the size for the log, because each invalid UTF-8 byte is replaced by a three-byte character.
		r.Reason, r.Log = store.Text(r.Reason, maxText), store.Text(r.Log, 3*wire.MaxCommandLog)
		if r.ExitCode != nil {
			r.ExitCode = new(*r.ExitCode & 0xff)
		}
	}
	return reports
}
