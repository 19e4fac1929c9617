// This file defines the store's errors, and maps database errors to them.

package store

import (
	"errors"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/migrations"
)

// These errors have the kind StorageFailure unless noted otherwise. Use Retryable to decide whether to retry a call.
var (
	// ErrUnavailable (FY-DB-001) means that PostgreSQL did not answer, or not in time; nothing was written.
	ErrUnavailable = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-DB-001", Message: "PostgreSQL cannot be reached",
		Hint: "check that it runs and that this node reaches it; Raft keeps running meanwhile and roles resume by themselves",
	}
	// ErrNotMigrated (FY-DB-002) means that the database is not Forgeyard's, or was not migrated yet.
	ErrNotMigrated = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-002", Message: "this database has no Forgeyard schema",
		Hint: "check the database name in the DSN; a daemon that has the owner DSN migrates at start",
	}
	// ErrOtherCluster (FY-DB-003) means that the database belongs to another cluster.
	ErrOtherCluster = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-003", Message: "this database belongs to another cluster",
		Hint: "give each cluster a database of its own; check the DSNs and this node's certificate",
	}
	// ErrEncoding (FY-DB-016) means that the database or its sessions do not use UTF-8.
	ErrEncoding = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-016", Message: "the database's encoding is not UTF-8",
		Hint: "use a database made with: CREATE DATABASE NAME OWNER forgeyard_owner ENCODING 'UTF8' LOCALE 'C' TEMPLATE template0",
	}
	// ErrNewerSchema (FY-DB-004) means that a newer binary migrated the database. Its kind is IncompatibleVersion.
	ErrNewerSchema = &cluster.Error{
		Kind: cluster.IncompatibleVersion, Code: "FY-DB-004", Message: "the database schema is newer than this binary",
		Hint: "start a binary at least as new as the one that migrated the database",
	}
	// ErrReadOnly (FY-DB-005) means that the server accepts no writes; the connection was dropped.
	ErrReadOnly = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-005", Message: "PostgreSQL accepts no writes",
		Hint: "the server is a standby or was demoted; list all servers in the DSN so that the writable one is found",
	}
	// ErrDatabaseAhead (FY-DB-006) means that the database has recorded a higher epoch than Raft has committed in the same generation.
	ErrDatabaseAhead = &cluster.Error{
		Kind: cluster.StorageFailure, Code: cluster.CodeDatabaseAhead, Message: "the database has recorded a higher epoch for the role than Raft has committed",
		Hint: "Raft state was lost or a second fleet uses this database: stop the other fleet, then run: forgeyard cluster recover database",
	}
	// ErrDatabaseHistory (FY-DB-007) means that PostgreSQL's system identifier or timeline differs from
	// the one in the role's fence row. That happens after a database restore, for example.
	ErrDatabaseHistory = &cluster.Error{
		Kind: cluster.StorageFailure, Code: cluster.CodeDatabaseHistory,
		Message: "PostgreSQL's system identifier or timeline has changed since the role recorded its epoch", Hint: recoverHint,
	}
	// ErrUnknown (FY-DB-008) means that the write may or may not have happened.
	ErrUnknown = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-008", Message: "the outcome of a write is unknown",
		Hint: "check whether the change was applied before you retry", OutcomeUnknown: true,
	}
	// ErrMigrationLocked (FY-DB-009) means that another process held the migration lock for too long.
	ErrMigrationLocked = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-009", Message: "another migration is running",
		Hint: "wait for it to finish, or terminate the database session that the message names",
	}
	// ErrPooler (FY-DB-010) means that a transaction pooler sits between this node and PostgreSQL.
	ErrPooler = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-010", Message: "a transaction pooler sits between this node and PostgreSQL",
		Hint: "set postgres.direct to a connection string that reaches PostgreSQL itself; postgres.app may then use the pooler",
	}
	// ErrAppPrivileges (FY-DB-011) means that the app DSN's user has enough privileges to disable the fence's checks.
	ErrAppPrivileges = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-011",
		Message: "the database user of the app DSN has too many privileges: it must not be able to change the schema",
		Hint:    "connect as forgeyard_app; only the owner DSN uses forgeyard_owner",
	}
	// ErrDSN (FY-DB-012) means that the server refused the DSN's user, password or database.
	ErrDSN = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-012", Message: "PostgreSQL refuses the DSN",
		Hint: "check user, password and database name; migrations/roles.sql makes the roles",
	}
	// ErrRaiseBlocked (FY-DB-013) means that a role's new owner could not take over, because the database sessions of the previous owner could not be
	// terminated in time.
	ErrRaiseBlocked = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-013", Message: "database sessions of an older epoch could not be terminated",
		Hint: "find them in pg_locks (locktype advisory) and end them; the role is tried again by itself",
	}
	// ErrNotAdmitted (FY-DEPLOY-013) means that the admission policy modules were replaced while they were
	// checking a run or promotion. The request may be retried.
	ErrNotAdmitted = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-DEPLOY-013", Message: "the live admission modules changed while they were checking the request",
		Hint: "nothing was stored; try again",
	}
	// ErrUnfenced (FY-DB-014) means that a column reserved for a role's owner was written outside a fenced
	// transaction. That is a bug, so the kind is Internal.
	ErrUnfenced = &cluster.Error{
		Kind: cluster.Internal, Code: "FY-DB-014", Message: "columns that only a role's owner may write were written outside a fenced transaction",
		Hint: "report this with the log",
	}
	// ErrCommitsLost (FY-DB-030) means that the server lacks commits that PostgreSQL had acknowledged.
	ErrCommitsLost = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-DB-030", Message: "the database lacks acknowledged commits", Hint: recoverHint}
	// ErrOwnerPrivileges (FY-DB-031) means that the owner role lacks the privilege to terminate the app role's sessions.
	ErrOwnerPrivileges = &cluster.Error{
		Kind: cluster.StorageFailure, Code: "FY-DB-031", Message: "in PostgreSQL, the owner role is not a member of the app role",
		Hint: "run the GRANT that the message names; the daemon continues by itself",
	}
)

const recoverHint = "point the daemons at the right server, or accept this one: forgeyard cluster recover database"

// witnessMissing is the SQLSTATE that coordination.assert_witness raises when the server lacks acknowledged commits.
const witnessMissing = "FY006"

// notSent wraps an error that occurred before anything was sent to the server.
type notSent struct{ err error }

func (e *notSent) Error() string { return e.err.Error() }
func (e *notSent) Unwrap() error { return e.err }

// state returns the SQLSTATE of an error, or "" if it has none.
func state(err error) string {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return pg.Code
	}
	return ""
}

// explain maps a driver error to one of the store's errors. Errors about the statement itself, such as no rows or a
// violated constraint, are returned unchanged.
func explain(err error) error {
	var known *cluster.Error
	switch {
	case err == nil, errors.As(err, &known), errors.Is(err, pgx.ErrNoRows), errors.Is(err, pgx.ErrTooManyRows):
		return err
	}
	switch code := state(err); {
	case code == "FY001":
		return cluster.ErrFenced.Wrap(err, "the database refused the write, because its epoch is not the role's current one")
	case code == "FY002":
		return ErrUnfenced.Wrap(err, "")
	case code == "FY040":
		return ErrNotAdmitted.Wrap(err, "")
	case code == "FY004":
		return ErrDatabaseHistory.Wrap(err, "")
	case code == witnessMissing:
		return ErrCommitsLost.Wrap(err, "")
	case stalePlan(err):
		return ErrUnavailable.Wrap(err, "a table's definition changed after a statement was prepared; nothing was written")
	case code == readOnly, errors.Is(err, errReadOnlyServer):
		return ErrReadOnly.Wrap(err, "")
	case code == "28000", code == "28P01", code == "3D000":
		return ErrDSN.Wrap(err, "")
	case Classify(err) == Unknown:
		return ErrUnknown.Wrap(err, "")
	case failedBeforeSending(err), strings.HasPrefix(code, "53"):
		return ErrUnavailable.Wrap(err, "")
	}
	return err
}

// failedBeforeSending reports whether a call failed before anything was sent.
func failedBeforeSending(err error) bool {
	var ns *notSent
	var ce *pgconn.ConnectError
	return errors.As(err, &ns) || errors.As(err, &ce) || pgconn.SafeToRetry(err)
}

// explainMigration maps the error of a migration to one of the store's errors.
func explainMigration(err error) error {
	var newer *migrations.NewerSchemaError
	var locked *migrations.LockedError
	var old *migrations.TooOldError
	switch {
	case errors.As(err, &old):
		return ErrNewerSchema.Wrap(err, "%s", old)
	case errors.As(err, &newer):
		return ErrNewerSchema.Wrap(err, "the database has schema version %d, this binary knows up to %d", newer.Database, newer.Binary)
	case errors.As(err, &locked):
		return ErrMigrationLocked.Wrap(err, "a dump or another migration has been running for longer than %s", locked.Waited)
	}
	return explain(err)
}
