// This file runs the server that replays a plan. It has the programs of the original, and settings of its own.

package pglog

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	lastbytes "github.com/forgeyard/forgeyard/roles/internal/tail"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

//go:embed replay.sh
var replayScript string

// ExitOtherVersion is the exit status of a [Replayer]'s command if the server beside it cannot read the base.
const ExitOtherVersion = 76

// Unreplayable is the error for a base backup and a WAL on which no server starts.
type Unreplayable struct{ Cause error }

func (u Unreplayable) Error() string { return u.Cause.Error() }
func (u Unreplayable) Unwrap() error { return u.Cause }

// Needs has the settings of a server that a replay of its WAL depends on. It is a stored format.
type Needs struct {
	Libraries string `json:"libraries,omitempty"` // shared_preload_libraries
	Prepared  int    `json:"prepared,omitempty"`  // max_prepared_transactions
	Locks     int    `json:"locks,omitempty"`     // the number of locks that all sessions can hold together
}

// Needs returns those of the running server.
func (s Server) Needs(ctx context.Context) (n Needs, err error) {
	const needsSQL = `
SELECT current_setting('shared_preload_libraries'), prepared,
       current_setting('max_locks_per_transaction')::bigint * (current_setting('max_connections')::int + prepared)
  FROM CAST(current_setting('max_prepared_transactions') AS int) prepared`
	err = s.session(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, needsSQL).Scan(&n.Libraries, &n.Prepared, &n.Locks)
	})
	return n, err
}

// And returns the needs of both.
func (n Needs) And(other Needs) Needs {
	return Needs{n.Libraries + "," + other.Libraries, max(n.Prepared, other.Prepared), max(n.Locks, other.Locks)}
}

// settings returns limits with room to spare, because the replay starts before it has seen whether the WAL raises them.
func (n Needs) settings() string {
	const leastPrepared, leastLocks = 1000, 64
	prepared := max(n.Prepared, leastPrepared)
	return fmt.Sprintf("max_prepared_transactions = %d\nmax_locks_per_transaction = %d\n",
		prepared, max(n.Locks/prepared+1, leastLocks))
}

// Replayer says where a base backup has been restored, and how a server runs on it.
type Replayer struct {
	History   History
	Directory string // the data directory, as the command sees it
	Needs     Needs
	// Socket is the folder in which the server listens. If it is "", that is where psql looks.
	Socket string
	// Server logs in there as a superuser. If it is shared, the WAL must create no tablespace.
	Server Server
	// Run runs a command with the server's programs. Once ctx is cancelled, it sends SIGTERM or SIGINT to the command's
	// first process, and returns nil if that exits in time.
	Run func(ctx context.Context, argv []string, input io.Reader, output, errors io.Writer) error
}

// Replay downloads the plan's WAL while a server replays it. It then calls use, and stops that server, whose files are
// left as after a clean shutdown. The server trusts every role on its socket, and reaches nothing else.
func (p Plan) Replay(ctx context.Context, r Replayer, use func(context.Context, Replay) error) (err error) {
	running, stop := context.WithCancelCause(ctx)
	input, feed := io.Pipe()
	replayed := make(chan struct{})
	stopped := tasks.Async(func() error {
		defer input.Close()
		return p.serve(running, r, input, sync.OnceFunc(func() { close(replayed) }), stop)
	})
	defer func() {
		stop(nil)
		if unclean := <-stopped; err == nil {
			err = unclean
		}
	}()

	orders := bufio.NewWriter(feed)
	replay, err := p.unpack(running, r, orders)
	_ = feed.Close() // Closing a pipe never fails.
	if err == nil {
		select {
		case <-replayed:
			err = r.conclude(running, &replay)
		case <-running.Done():
		}
	}
	if err == nil && running.Err() == nil {
		err = use(running, replay)
	}
	if running.Err() != nil && !errors.Is(err, ErrDamaged) {
		return context.Cause(running)
	}
	return err
}

// serve runs the server. It calls `failed` if that exits by itself.
func (p Plan) serve(ctx context.Context, r Replayer, input io.Reader, replayed func(), failed func(error)) error {
	settings := r.Needs.settings() + fmt.Sprintf("recovery_target_timeline = '%d'", p.lineage.at(everything).timeline)
	argv := []string{"/bin/sh", "-ec", replayScript, "replay", r.Directory, r.Socket, r.Needs.Libraries, settings}
	said := lastbytes.New(2000)
	err := r.Run(ctx, argv, input, onWrite(replayed), said)
	if ctx.Err() == nil {
		if err == nil {
			err = errors.New("it has stopped")
		}
		cause := causeIn(said.Bytes())
		failed(Unreplayable{fmt.Errorf("the server that replays the WAL has ended: %w: %s", err, cause)})
	}
	return err
}

// onWrite is a writer that only calls a function.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) { f(); return len(p), nil }

var fatalMessage = regexp.MustCompile(`(?m)(FATAL|PANIC): .*(\n.*(DETAIL|CONTEXT): .*)*`)

// causeIn returns the part of a server's log that explains its end.
func causeIn(log []byte) string {
	if fatal := fatalMessage.Find(log); fatal != nil {
		log = fatal
	}
	return strings.Join(strings.Fields(string(log[max(0, len(log)-500):])), " ")
}

// conclude checks that the server has reached the end of its replay, and then ends what would outlive the moment.
func (r Replayer) conclude(ctx context.Context, replay *Replay) error {
	server := r.Server.InTemplate()
	system, err := server.AwaitSystem(ctx)
	if err != nil {
		return Unreplayable{err}
	}
	var reached Position
	err = server.session(ctx, func(conn *pgx.Conn) error {
		const reachedSQL = "SELECT pg_last_wal_replay_lsn()::text WHERE NOT pg_is_in_recovery()"
		return conn.QueryRow(ctx, reachedSQL).Scan(&reached)
	})
	switch {
	case err != nil:
		return err
	case system != r.History.System:
		return Unreplayable{errors.New("the base backup is of another server than its WAL")}
	case reached != replay.End:
		return Unreplayable{fmt.Errorf("the replay has ended at %s, and not at %s", reached, replay.End)}
	}
	replay.leftovers, err = server.endLeftovers(ctx)
	return err
}

// InTemplate returns the server with a usual database that exists at every moment.
func (s Server) InTemplate() Server { return s.in("template1") }

// cannotConnectNow is PostgreSQL's code for a login while it starts.
const cannotConnectNow = "57P03"

// AwaitSystem waits while the server starts, and returns its system identifier.
func (s Server) AwaitSystem(ctx context.Context) (system string, err error) {
	for pause := (backoff.Pause{First: 5 * time.Millisecond, Limit: 200 * time.Millisecond}); ; {
		err = s.session(ctx, func(conn *pgx.Conn) error {
			return conn.QueryRow(ctx, "SELECT system_identifier::text FROM pg_control_system()").Scan(&system)
		})
		refusal, isRefused := errors.AsType[*pgconn.PgError](err)
		if !isRefused || refusal.Code != cannotConnectNow || pause.Sleep(ctx) != nil {
			return system, err
		}
	}
}
