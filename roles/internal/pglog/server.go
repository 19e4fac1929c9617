// This file has the statements that begin a history, frame a base and mark a point. Each opens its own connection.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// Server is a PostgreSQL server of version 13 or later.
type Server struct {
	// Config must come from pgx.ParseConfig. It logs in as a superuser, or into a shared server with REPLICATION.
	Config *pgx.ConnConfig
	// Shared is true for the primary of a cluster that keeps [SharedSlot] on each member. Its log outlasts a failover.
	Shared bool
}

// slotPrefix begins the name of a history's slot on a server that is not shared.
const slotPrefix = SharedSlot + "_"

func (s Server) slot(h History) string {
	if s.Shared {
		return SharedSlot
	}
	return slotPrefix + h.ID
}

// ApplicationName is the name under which the server lists this package's connections.
const ApplicationName = "forgeyard-log"

// sessionSettings override what ALTER DATABASE or ALTER ROLE may have set for the application.
var sessionSettings = map[string]string{
	"application_name": ApplicationName, "role": "none", "search_path": "pg_catalog", "client_encoding": "UTF8",
	"statement_timeout": "0", "lock_timeout": "0", "default_transaction_read_only": "off",
	"synchronous_commit": "local", "standard_conforming_strings": "on", "DateStyle": "ISO, YMD", "TimeZone": "UTC",
	"default_transaction_isolation": "read committed", "quote_all_identifiers": "off",
}

// senderSettings are those of a replication connection. Its reader pauses for as long as an upload takes, and the
// server's tcp_user_timeout would end the connection meanwhile.
var senderSettings = map[string]string{
	"application_name": ApplicationName, "replication": "true", "tcp_user_timeout": "0", "wal_sender_timeout": "1min",
}

// connectTimeout limits the start of a session.
const connectTimeout = 10 * time.Second

func (s Server) config() *pgx.ConnConfig {
	c := s.Config.Copy()
	c.ConnectTimeout, c.DefaultQueryExecMode = connectTimeout, pgx.QueryExecModeExec
	maps.Copy(c.RuntimeParams, sessionSettings)
	return c
}

// These are PostgreSQL's codes for a login that exceeds a limit on connections, that pg_hba.conf forbids, and that has
// the wrong password.
const tooManyConnections, forbiddenLogin, wrongPassword = "53300", "28000", "28P01"

// codeOf returns PostgreSQL's code for an error, or "".
func codeOf(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Code
	}
	return ""
}

// connect opens a connection to the server's usual database, even if the application holds all of max_connections.
// It then logs in as a WAL sender, which counts against max_wal_senders instead, and accepts simple queries.
//
// No connection is held in reserve, because that would block DROP DATABASE and a smart shutdown.
func (s Server) connect(ctx context.Context) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, s.config())
	if codeOf(err) != tooManyConnections {
		return conn, err
	}
	sender := s.config()
	sender.RuntimeParams["replication"] = "database"
	sender.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol
	return pgx.ConnectConfig(ctx, sender)
}

// session calls f with a connection to the server's usual database.
func (s Server) session(ctx context.Context, f func(*pgx.Conn) error) error {
	conn, err := s.connect(ctx)
	if refusal, ok := errors.AsType[*pgconn.ConnectError](err); ok { // Its own text repeats the address and the user.
		return fmt.Errorf("the server cannot be reached: %w", refusal.Unwrap())
	}
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return f(conn)
}

// replicate opens a connection that speaks the replication protocol.
func (s Server) replicate(ctx context.Context) (*pgconn.PgConn, error) {
	config := &s.config().Config
	config.RuntimeParams = senderSettings
	config.ValidateConnect = nil // Its query is not part of that protocol. The caller has found the primary.
	conn, err := pgconn.ConnectConfig(ctx, config)
	refusal, isRefused := errors.AsType[*pgconn.PgError](err)
	switch {
	case !isRefused:
		return conn, err
	case refusal.Code == forbiddenLogin && !s.Shared:
		return nil, fmt.Errorf(`the server refuses to stream its WAL: %w; add the line "local replication all METHOD" `+
			`to pg_hba.conf, with the method of its other local lines, and reload the server`, refusal)
	}
	return nil, fmt.Errorf("the server refuses to stream its WAL: %w", refusal)
}

// checkStream returns an error unless the server would stream its log now.
func (s Server) checkStream(ctx context.Context) error {
	s, err := s.primary(ctx)
	if err != nil {
		return err
	}
	if err := s.session(ctx, func(conn *pgx.Conn) error { return checkSettings(ctx, conn) }); err != nil {
		return err
	}
	conn, err := s.replicate(ctx)
	if err != nil {
		return err
	}
	return conn.Close(ctx)
}

// timelineSQL selects a primary's timeline. Its control file has that only after a checkpoint.
const timelineSQL = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"

// Begin starts a new history. Unless the server is shared, it replaces the slots of all but the spared ones.
func (s Server) Begin(ctx context.Context, spared ...string) (History, error) {
	h, err := newHistory()
	if err != nil {
		return h, err
	}
	err = s.session(ctx, func(conn *pgx.Conn) error {
		if err := checkSettings(ctx, conn); err != nil {
			return err
		}
		if !s.Shared {
			if err := dropSlots(ctx, conn, func(id string) bool { return slices.Contains(spared, id) }); err != nil {
				return err
			}
			if _, err := conn.Exec(ctx, "SELECT pg_create_physical_replication_slot($1, true)", s.slot(h)); err != nil {
				return err
			}
		}
		const factsSQL = `
SELECT pg_current_wal_flush_lsn()::text, system_identifier::text, ` + timelineSQL + `,
       (SELECT setting::bigint FROM pg_settings WHERE name = 'wal_segment_size')
  FROM pg_control_system()`
		var size uint64
		if err := conn.QueryRow(ctx, factsSQL).Scan(&h.Start, &h.System, &h.Timeline, &size); err != nil {
			return err
		}
		h.SegmentSize = Position(size)
		h.Start = h.segmentOf(h.Start)
		return nil
	})
	return h, err
}

// checkSettings returns an error if the server cannot stream its log.
func checkSettings(ctx context.Context, conn *pgx.Conn) error {
	const refusalSQL = `
SELECT CASE WHEN pg_is_in_recovery() THEN 'the server is a standby'
  WHEN current_setting('max_wal_senders') = '0' OR current_setting('max_replication_slots') = '0'
    THEN 'the server cannot stream its log; remove its settings wal_level, max_wal_senders and max_replication_slots'
  ELSE '' END`
	var refusal string
	if err := conn.QueryRow(ctx, refusalSQL).Scan(&refusal); err != nil || refusal == "" {
		return err
	}
	return errors.New(refusal)
}

// DropSlots frees the log that the server keeps for any history, and removes the limit that a receiver has set.
func (s Server) DropSlots(ctx context.Context) error {
	return s.session(ctx, func(conn *pgx.Conn) error {
		if err := dropSlots(ctx, conn, func(string) bool { return false }); err != nil {
			return err
		}
		return limitSlots(ctx, conn, 0)
	})
}

// dropSlots drops the slots of the histories that are not wanted. It asks after it has listed them.
func dropSlots(ctx context.Context, conn *pgx.Conn, isWanted func(history string) bool) error {
	const slotsSQL = "SELECT slot_name::text FROM pg_replication_slots WHERE starts_with(slot_name, $1)"
	rows, _ := conn.Query(ctx, slotsSQL, slotPrefix) // CollectRows returns the error.
	names, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, name := range names {
		if err == nil && !isWanted(strings.TrimPrefix(name, slotPrefix)) {
			_, err = conn.Exec(ctx, "SELECT pg_drop_replication_slot($1)", name)
		}
	}
	return err
}

// advance lets the server delete its log before a position.
func (s Server) advance(ctx context.Context, h History, to Position) error {
	const advanceSQL = `
SELECT pg_replication_slot_advance(slot_name, $2::pg_lsn) FROM pg_replication_slots
 WHERE slot_name = $1 AND restart_lsn < $2::pg_lsn`
	return s.session(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, advanceSQL, s.slot(h), to.String())
		return err
	})
}

// slotState says which part of its log a server keeps for a history.
type slotState struct {
	kept, flushed Position
	timeline      int32
}

// inspect returns [ErrBroken] unless the server still is that of the history. Patroni creates a lost slot again.
func (s Server) inspect(ctx context.Context, h History) (slot slotState, err error) {
	const slotSQL = `
SELECT coalesce(restart_lsn, flushed)::text, flushed::text, timeline
  FROM pg_control_system(), pg_current_wal_flush_lsn() flushed, (SELECT ` + timelineSQL + `) t (timeline)
  LEFT JOIN pg_replication_slots ON slot_name = $1 AND wal_status <> 'lost'
 WHERE system_identifier::text = $2 AND ($3::bool OR restart_lsn IS NOT NULL AND timeline = $4::int)`
	err = s.session(ctx, func(conn *pgx.Conn) error {
		if err := checkSettings(ctx, conn); err != nil {
			return err
		}
		row := conn.QueryRow(ctx, slotSQL, s.slot(h), h.System, s.Shared, h.Timeline)
		return row.Scan(&slot.kept, &slot.flushed, &slot.timeline)
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return slot, fmt.Errorf("%w, because the server was restored or has lost its slot", ErrBroken)
	}
	return slot, err
}

// Files describes a server's files for a base.
type Files struct {
	Start     Position // the base needs the log from here on
	Directory string   // the server's data directory, as it sees it
	Bytes     int64    // the size of its databases
}

// Exclusions returns patterns for the files that a base must leave out, at any depth.
func Exclusions() []string {
	return []string{
		strings.Repeat("[0-9A-F]", 24), "pg_wal/archive_status/*", "pg_replslot/*", "pg_stat_tmp/*", "pg_dynshmem/*",
		"postmaster.pid", "postmaster.opts", "pg_internal.init*", "pgsql_tmp", ".s.PGSQL.*",
	}
}

// TakeBase calls copyFiles, which must copy the running server's files without the [Exclusions]. It then stores the
// label that makes this copy a base, and returns the position that the log must reach before it can be restored.
func (s Server) TakeBase(ctx context.Context, store Store, h History, copyFiles func(Files) error) (Position, error) {
	var label string
	var base object
	err := s.session(ctx, func(conn *pgx.Conn) error {
		const factsSQL = `
SELECT current_setting('server_version_num')::int, current_setting('data_directory'),
       (SELECT sum(pg_database_size(oid))::bigint FROM pg_database),
       (SELECT count(set_config(name, '0', false)) FROM pg_settings
         WHERE name IN ('idle_session_timeout', 'transaction_timeout'))`
		var files Files
		var version int
		if err := conn.QueryRow(ctx, factsSQL).Scan(&version, &files.Directory, &files.Bytes, nil); err != nil {
			return err
		}
		start, stop := "pg_backup_start('forgeyard', true)", "pg_backup_stop(false)"
		if version < 150000 {
			start, stop = "pg_start_backup('forgeyard', true, false)", "pg_stop_backup(false, false)"
		}
		if err := conn.QueryRow(ctx, "SELECT "+start+"::text").Scan(&files.Start); err != nil {
			return err
		}
		files.Start = h.segmentOf(files.Start)
		if err := copyFiles(files); err != nil {
			return err
		}
		base.start, base.timeline = files.Start, h.Timeline
		stopSQL := "SELECT lsn::text, labelfile, clock_timestamp() FROM " + stop
		return conn.QueryRow(ctx, stopSQL).Scan(&base.end, &label, &base.time)
	})
	if err != nil {
		return 0, err
	}
	return base.end, shelf{store: store, history: h.ID}.put(ctx, h.Key, labels, base, []byte(label))
}

// notePrefix marks the records of the log that [Server.Mark] has written.
const notePrefix = "forgeyard"

// Mark returns a position that follows every commit so far. It writes a note into the log, which [Replay] returns.
func (s Server) Mark(ctx context.Context, note string) (p Position, err error) {
	err = s.session(ctx, func(conn *pgx.Conn) error {
		// The commit of this transaction makes the server flush the asynchronous ones too.
		const noteSQL = "SELECT pg_logical_emit_message(true, $1, $2::text)"
		if _, err := conn.Exec(ctx, noteSQL, notePrefix, note); err != nil {
			return err
		}
		return conn.QueryRow(ctx, "SELECT pg_current_wal_flush_lsn()::text").Scan(&p)
	})
	return p, err
}

// databasesSQL selects the databases that may have data.
const databasesSQL = `SELECT datname::text FROM pg_database
 WHERE datallowconn AND datconnlimit <> -2 AND NOT datistemplate ORDER BY 1`

// in returns the server with another usual database.
func (s Server) in(database string) Server {
	s.Config = s.Config.Copy()
	s.Config.Database = database
	return s
}

func (s Server) column(ctx context.Context, query string) (values []string, err error) {
	err = s.session(ctx, func(conn *pgx.Conn) error {
		rows, _ := conn.Query(ctx, query) // CollectRows returns the error.
		values, err = pgx.CollectRows(rows, pgx.RowTo[string])
		return err
	})
	return values, err
}

// SettingsDigest returns a digest of the server's configuration files and rules of access. It leaves out the limit that
// a receiver sets.
func (s Server) SettingsDigest(ctx context.Context) (digest string, err error) {
	const digestSQL = `
SELECT left(encode(sha256(convert_to(string_agg(line, ' ' ORDER BY line COLLATE "C"), 'UTF8')), 'hex'), 16)
  FROM (SELECT name || '=' || setting FROM pg_file_settings WHERE lower(name) <> 'max_slot_wal_keep_size'
        UNION SELECT (type, database, user_name, address, auth_method)::text FROM pg_hba_file_rules) t (line)`
	err = s.session(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, digestSQL).Scan(&digest) })
	return digest, err
}
