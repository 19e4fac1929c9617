// This file opens sessions that others use.

package pglog

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// Connect opens a session in the database with an OID. On a shared server, that must be the usual one.
func (s Server) Connect(ctx context.Context, database uint32) (*pgx.Conn, error) {
	if s.Shared {
		return s.connect(ctx)
	}
	names, err := s.InTemplate().column(ctx, fmt.Sprint("SELECT datname::text FROM pg_database WHERE oid = ", database))
	if err != nil {
		return nil, err
	}
	if len(names) == 0 {
		return nil, errors.New("the database of that commit does not exist")
	}
	return s.in(names[0]).connect(ctx)
}

// Lend opens a session like this package's own, and hands it to a client; see [Pass].
func (s Server) Lend(ctx context.Context, in io.Reader, out io.Writer) error {
	return Pass(ctx, &s.config().Config, in, out)
}

// Pass logs in, and connects the session to a client that has sent its first message and awaits the answer. So that
// client cannot choose its role. A read of `in` may still be pending when Pass returns.
func Pass(ctx context.Context, config *pgconn.Config, in io.Reader, out io.Writer) error {
	opened, err := pgconn.ConnectConfig(ctx, config)
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal
	} else if err != nil {
		return err
	}
	session, err := opened.Hijack()
	if err != nil {
		return errors.Join(err, opened.Close(ctx))
	}
	hangUp := func() { _ = session.Conn.Close() } // The copy below then ends.
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	greeting := pgproto3.NewBackend(nil, out)
	greeting.Send(&pgproto3.AuthenticationOk{})
	for name, value := range session.ParameterStatuses {
		greeting.Send(&pgproto3.ParameterStatus{Name: name, Value: value})
	}
	greeting.Send(&pgproto3.BackendKeyData{ProcessID: session.PID, SecretKey: session.SecretKey})
	greeting.Send(&pgproto3.ReadyForQuery{TxStatus: session.TxStatus})
	if err := greeting.Flush(); err != nil {
		return err
	}
	tasks.Async(func() error {
		defer hangUp()
		_, err := io.Copy(session.Conn, in)
		return err
	})
	_, _ = io.Copy(out, session.Conn) // Either side may end the session.
	return nil
}

// Cancel passes a client's request to cancel a statement on to the primary.
func (s Server) Cancel(ctx context.Context, request []byte) error {
	s, err := s.primary(ctx)
	if err != nil {
		return err
	}
	network, address := pgconn.NetworkAddress(s.Config.Host, s.Config.Port)
	conn, err := s.Config.DialFunc(ctx, network, address)
	if err != nil {
		return err
	}
	_, err = conn.Write(request) // The server never answers.
	return errors.Join(err, conn.Close())
}
