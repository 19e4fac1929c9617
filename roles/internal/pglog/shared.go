// This file has what only a shared server needs: the one on which the fleet's own database lives beside those of its
// applications. The daemons cannot read its files, and no host may get more of it than one database.

package pglog

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// SharedSlot is the slot that Patroni keeps on each member for the log.
const SharedSlot = "forgeyard_log"

// Shared is the stored log of a shared server. Its methods are safe for concurrent use.
type Shared interface {
	State(ctx context.Context) (SharedState, error)
	// Replay calls use with a scratch server that has replayed the log. It returns a restorepoint.Unreachable if a
	// retry cannot help, or [ErrNotLogged].
	Replay(ctx context.Context, r Request, use func(context.Context, Scratch) error) error
	// Stored returns the present history with its store, or [ErrNotLogged].
	Stored(ctx context.Context) (Store, History, error)
}

// SharedState says how far the log of a shared server is stored. It is zero for a fleet that has never had one.
type SharedState struct {
	// Systems has the identifiers of the fleet's present shared server, and of those that a recovery has replaced.
	Systems   []string              `json:"systems,omitempty"`
	HasBase   bool                  `json:"has_base,omitempty"` // whether the present history can be restored
	Current   bool                  `json:"current,omitempty"`
	SafeUntil time.Time             `json:"safe_until,omitzero"`
	Spans     []restorepoint.Period `json:"spans,omitempty"`   // from old to new
	Problem   string                `json:"problem,omitempty"` // why it is not current
}

// Request names what a scratch server must replay.
type Request struct {
	Time time.Time
	// History and Position may name the exact place of that time.
	History  string
	Position Position
	// Recovers asks for the end of the log of a fleet from which this one was recovered, unless a dump that began at
	// Time is newer.
	// While use returns [ErrNoDatabase], the log of the fleet before that one is tried.
	Recovers bool
	Undated  bool         // that dump has ended at Time, and its start is unknown
	Note     func(string) // gets the progress
}

// These errors say that the log cannot have a database.
var (
	ErrNotLogged  = errors.New("the fleet's backup has no WAL of its server")
	ErrNoDatabase = errors.New("the server did not have the database then")
)

// Scratch is a server that has replayed the log. It trusts every role.
type Scratch struct {
	Time    time.Time
	Warning string // says which writes are lost, or is ""
	Replay  Replay
	Config  *pgx.ConnConfig // logs into the fleet's own database as a superuser
	Dir     string          // an empty folder that is deleted with the server
	// Run runs a command that finds the server's programs in its PATH, and returns its output.
	Run func(ctx context.Context, argv []string, env map[string]string) ([]byte, error)
}

// primary returns the server with only the address at which it is the primary now. It asks all addresses at once,
// because a machine without power would delay each connection.
func (s Server) primary(ctx context.Context) (Server, error) {
	if !s.Shared {
		return s, nil
	}
	ctx, cancel := context.WithCancel(ctx)
	var attempts tasks.Children
	defer attempts.Wait()
	defer cancel()
	type outcome struct {
		Server
		err error
	}
	first := &pgconn.FallbackConfig{Host: s.Config.Host, Port: s.Config.Port, TLSConfig: s.Config.TLSConfig}
	addresses := append([]*pgconn.FallbackConfig{first}, s.Config.Fallbacks...)
	outcomes := make(chan outcome, len(addresses))
	for _, address := range addresses {
		one := Server{s.Config.Copy(), true}
		isElsewhere := func(f *pgconn.FallbackConfig) bool { return f.Host != address.Host || f.Port != address.Port }
		ways := slices.DeleteFunc(slices.Clone(addresses), isElsewhere) // with and without TLS
		one.Config.Host, one.Config.Port, one.Config.TLSConfig = ways[0].Host, ways[0].Port, ways[0].TLSConfig
		one.Config.Fallbacks = ways[1:]
		attempts.Go(func() {
			outcomes <- outcome{one, one.session(ctx, func(conn *pgx.Conn) error { return checkSettings(ctx, conn) })}
		})
	}
	var causes []string
	for range addresses {
		o := <-outcomes
		if o.err == nil {
			return o.Server, nil
		}
		causes = append(causes, o.err.Error())
	}
	slices.Sort(causes)
	return s, errors.New(strings.Join(slices.Compact(causes), "; "))
}

// Release lets a shared server delete its whole log, while that is not stored.
func (s Server) Release(ctx context.Context) error { return s.advance(ctx, History{}, everything) }

// StreamBase is like [Server.TakeBase] for a server of version 15 or later, which sends its files as a tar archive.
func (s Server) StreamBase(
	ctx context.Context, store Store, h History, copyFiles func(Files, io.Reader) error,
) (Position, error) {
	s, err := s.primary(ctx)
	if err != nil {
		return 0, err
	}
	conn, err := s.replicate(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Conn().Close()
	const command = "BASE_BACKUP (LABEL 'forgeyard', CHECKPOINT 'fast', WAIT false, PROGRESS true)"
	conn.Frontend().SendQuery(&pgproto3.Query{String: command})
	if err := conn.Frontend().Flush(); err != nil {
		return 0, err
	}
	sent := &baseReader{ctx: ctx, conn: conn}
	archive := bufio.NewReader(sent)
	label, err := peekLabel(archive)
	if err != nil {
		return 0, err
	}
	base := object{start: h.segmentOf(sent.positions[0]), timeline: sent.timeline}
	if err := copyFiles(Files{Start: base.start, Bytes: sent.bytes}, archive); err != nil {
		return 0, err
	}
	if len(sent.positions) != 2 {
		return 0, errors.New("the server has not finished its base backup")
	}
	base.end = sent.positions[1]
	err = s.session(ctx, func(conn *pgx.Conn) error { return conn.QueryRow(ctx, "SELECT now()").Scan(&base.time) })
	if err != nil {
		return 0, err
	}
	return base.end, shelf{store: store, history: h.ID}.put(ctx, h.Key, labels, base, label)
}

// peekLabel returns the backup_label, which is the archive's first file.
func peekLabel(archive *bufio.Reader) ([]byte, error) {
	head, err := archive.Peek(archive.Size())
	if err != nil {
		return nil, err
	}
	files := tar.NewReader(bytes.NewReader(head))
	if first, err := files.Next(); err != nil || first.Name != "backup_label" {
		return nil, errors.New("the server's base does not begin with its label")
	}
	return io.ReadAll(files)
}

// baseReader reads the archive from the answer to BASE_BACKUP, and collects the rows around it.
type baseReader struct {
	ctx  context.Context
	conn *pgconn.PgConn
	rest []byte
	err  error

	positions []Position // the base's start, and then its end
	timeline  int32
	bytes     int64
}

func (r *baseReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 && r.err == nil {
		r.err = r.receive()
	}
	if len(r.rest) == 0 {
		return 0, r.err
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (r *baseReader) receive() error {
	const archiveData = 'd'
	message, err := r.conn.ReceiveMessage(r.ctx)
	if err != nil {
		return fmt.Errorf("the server's base has ended early: %w", err)
	}
	switch m := message.(type) {
	case *pgproto3.CopyData:
		if len(m.Data) > 0 && m.Data[0] == archiveData {
			r.rest = m.Data[1:]
		}
	case *pgproto3.DataRow:
		return r.readRow(m.Values)
	case *pgproto3.ErrorResponse:
		return pgconn.ErrorResponseToPgError(m)
	case *pgproto3.ReadyForQuery:
		return io.EOF
	}
	return nil
}

// readRow reads a position with its timeline, or a tablespace's OID, path and kilobytes.
func (r *baseReader) readRow(values [][]byte) error {
	number, err := strconv.ParseInt(string(values[len(values)-1]), 10, 64)
	switch {
	case err != nil:
		return err
	case len(values) == 2:
		position := new(Position)
		err = position.Scan(values[0])
		r.positions, r.timeline = append(r.positions, *position), int32(number)
	case values[0] != nil:
		return fmt.Errorf("a base backup cannot have the tablespace %s; move its tables, and drop it", values[1])
	default:
		r.bytes = number << 10
	}
	return err
}

// Found is one item of a search that a daemon runs for a host. The last has only Searched.
type Found struct {
	Commit   *Commit
	Searched Searched
}
