// This file accesses the single row of forge.fleet_backup.

package fleetbackup

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/store"
)

// row is the row of forge.fleet_backup, without the archive of the fleet's folder. The SQL migration explains the columns.
type row struct {
	Repository, FolderKey, FolderDigest string
	KeepAll                             bool
	Requested, Served, Attempt          int64
	Token, Node                         string
	Options                             model.FleetBackupRequest
	Results                             results
	SetUpAt, Now                        time.Time

	Due     bool
	Running bool // true while the backup lease is valid
	Moved   bool // true if the backups were set up for a different database
	Server  int  // PostgreSQL's major version
}

func (r row) due() bool { return r.Due && !r.Running && !r.Moved }

// isExtra reports whether a claimed backup is only for a change. Such a backup deletes nothing, checks nothing and
// postpones no scheduled one, so it could not tell whether a problem is over.
func (r row) isExtra() bool { return !r.Due && r.Results.Problem == "" }

// runningSQL and dueAtSQL ignore a time that is too far in the future, because it must have been written before the clock was set back.
const (
	siteSQL    = `(coordination.system_identifier() || '/' || current_database())`
	runningSQL = `coalesce(lease_until - coordination.clock() BETWEEN '1 microsecond' AND '1 minute', false)`
	dueAtSQL   = `CASE WHEN due_at > coordination.clock() + '2 hours' THEN '-infinity' ELSE due_at END`
	serverSQL  = `current_setting('server_version_num')::int / 10000`
	columnsSQL = ` repository, folder_key, folder_digest, keep_all, requested, served, attempt, token, node, options, results, set_up_at,
		coordination.clock(), repository <> '' AND ` + dueAtSQL + ` <= coordination.clock(), ` + runningSQL + `,
		repository <> '' AND site <> ` + siteSQL + `, ` + serverSQL
	// onlyOriginSQL clears the JSON column "results" except for the key "origin", which holds the position in the backup history.
	// With that key, the history can continue if the fleet later returns to the same backup repository, or to a copy of it.
	onlyOriginSQL = `jsonb_strip_nulls(jsonb_build_object('origin', b.results->'origin'))`
	requestSQL    = `requested = b.requested + 1, due_at = least(b.due_at, coordination.clock())`
)

type table struct{ db *store.Store }

// query runs a statement that returns the backup's row. It returns the zero row if the statement has no result.
func (t table) query(ctx context.Context, sql string, args ...any) (row, error) {
	rows, err := t.db.Query(ctx, sql, args...)
	if err != nil {
		return row{}, err
	}
	r, err := pgx.CollectOneRow(rows, pgx.RowToStructByPos[row])
	if errors.Is(err, pgx.ErrNoRows) {
		return row{}, nil
	}
	return r, err
}

func (t table) read(ctx context.Context) (row, error) {
	return t.query(ctx, `SELECT`+columnsSQL+` FROM forge.fleet_backup`)
}

// claim starts a backup attempt by taking the backup lease in the database. It does so only if no
// attempt is running, and the backup is overdue by at least delay, or the fleet has changed since the attempt `last`.
func (t table) claim(ctx context.Context, node string, delay time.Duration, changed bool, last int64) (row, error) {
	return t.query(ctx, `UPDATE forge.fleet_backup SET attempt = attempt + 1, token = $1, node = $2, lease_until = coordination.clock() + $3::interval
		WHERE repository <> '' AND (`+dueAtSQL+` + $4::interval <= coordination.clock() OR $5 AND attempt = $6)
		  AND NOT `+runningSQL+`
		RETURNING`+columnsSQL, rand.Text(), node, leaseTime, delay, changed, last)
}

// updateHeld updates the row in forge.fleet_backup, provided that the given backup attempt still holds the lease. Otherwise it returns errLeaseLost.
func (t table) updateHeld(ctx context.Context, attempt int64, assignments string, args ...any) error {
	done, err := t.db.Exec(ctx, `UPDATE forge.fleet_backup SET `+assignments+` WHERE attempt = $1 AND `+runningSQL, append([]any{attempt}, args...)...)
	if err == nil && done.RowsAffected() == 0 {
		return errLeaseLost
	}
	return err
}

func (t table) extend(ctx context.Context, attempt int64, by time.Duration) error {
	return t.updateHeld(ctx, attempt, `lease_until = coordination.clock() + $2::interval`, by)
}

func (t table) storeOrigin(ctx context.Context, attempt int64, origin restorepoint.Origin) error {
	return t.updateHeld(ctx, attempt, `results = jsonb_set(results, '{origin}', $2)`, origin)
}

// switchOff disables the fleet's backups, and cancels any backup in progress. It keeps the row in
// forge.fleet_backup, so that the numbers of backup attempts are never reused.
func (t table) switchOff(ctx context.Context) (row, error) {
	return t.query(ctx, `UPDATE forge.fleet_backup b SET repository = '', lease_until = NULL, served = requested, options = '{}',
		results = `+onlyOriginSQL+` RETURNING`+columnsSQL)
}

// finish stores the results of a backup attempt. If another backup was requested during the attempt, that request stays pending.
func (t table) finish(ctx context.Context, claimed row, r results, next time.Duration) error {
	r.Problem, r.Damage = store.Text(r.Problem, maxProblem), store.Text(r.Damage, maxProblem)
	return t.updateHeld(ctx, claimed.Attempt, `lease_until = NULL, served = $2,
		results = CASE WHEN repository = $3 THEN $4::jsonb ELSE results END
		          || jsonb_strip_nulls(jsonb_build_object('suspicions', results->'suspicions')),
		options = CASE WHEN requested = $2 THEN '{}' ELSE options END,
		due_at = least(CASE WHEN $6 THEN due_at END,
		               coordination.clock() + CASE WHEN requested = $2 THEN $5::interval ELSE '0' END)`,
		claimed.Requested, claimed.Repository, r, next, claimed.isExtra())
}

const maxProblem = 2000 // the length limit of a stored problem, in bytes

func (t table) request(ctx context.Context, in model.FleetBackupRequest) (row, error) {
	return t.query(ctx, `UPDATE forge.fleet_backup b SET `+requestSQL+`, options = options || $1::jsonb,
		site = CASE WHEN $2 THEN `+siteSQL+` ELSE site END WHERE repository <> '' RETURNING`+columnsSQL, in, in.Accept)
}

// storeFolder saves the encrypted archive of the fleet folder in the database. It does so only if the
// archive was encrypted with the recovery file's key.
func (t table) storeFolder(ctx context.Context, f model.FolderArchive) (row, error) {
	return t.query(ctx, `UPDATE forge.fleet_backup b SET `+requestSQL+`, folder = $1, folder_digest = $2 WHERE folder_key = $3 RETURNING`+columnsSQL,
		f.Content, f.Digest, f.Key)
}

func (t table) folder(ctx context.Context) (content []byte, err error) {
	err = t.db.QueryRow(ctx, `SELECT folder FROM forge.fleet_backup`).Scan(&content)
	return content, err
}

// setUp stores the backup's settings and credentials in one transaction. If the restic repository changes, the recorded backup results are cleared.
func (t table) setUp(ctx context.Context, in model.FleetBackupSettings, credentials vault.Write) error {
	return t.db.Batch(ctx, func(b *pgx.Batch) {
		credentials.Queue(b)
		b.Queue(`INSERT INTO forge.fleet_backup AS b (repository, keep_all, folder, folder_key, folder_digest, site, requested)
			VALUES ($1, $2, $3, $4, $5, `+siteSQL+`, 1) ON CONFLICT (singleton) DO UPDATE
			SET (repository, keep_all, folder, folder_key, folder_digest, site, set_up_at) = ($1, $2, $3, $4, $5, excluded.site, excluded.set_up_at),
			    results = CASE WHEN b.repository = $1 THEN b.results ELSE `+onlyOriginSQL+` END, `+requestSQL,
			in.Repository, in.KeepAll, in.Folder.Content, in.Folder.Key, in.Folder.Digest)
	})
}
