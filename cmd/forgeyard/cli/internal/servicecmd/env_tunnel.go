// This file implements forgeyard env tunnel. Each connection is a command on the host, which logs in there.

package servicecmd

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// tunnelUser is the user in a tunnel's URL. A client that names no database asks for one of this name.
const tunnelUser = "tunnel"

type tunnel struct {
	*app
	environment, password string
	writes                bool
}

func (a *app) envTunnelCommand() *cobra.Command {
	t := tunnel{app: a}
	var port uint16
	c := &cobra.Command{
		Use: "tunnel ENV", Short: "Reach a PostgreSQL with a client on this computer", Args: shell.Args(1, 1, "ENV"),
		Long: "Listen on this computer's loopback address, and print a URL for a database client. " +
			"Its password ends with the command. It needs the permission env.exec, and no ssh.",
		Example: "  forgeyard env tunnel db/production",
		RunE: withEnv(func(c *cobra.Command, name string, _ []string) error {
			t.environment, t.password = name, strings.ToLower(rand.Text())
			return t.run(c.Context(), port)
		}),
	}
	c.Flags().BoolVar(&t.writes, "write", false, "let the client change data")
	c.Flags().Uint16Var(&port, "port", 0, "listen on this `port` (default: a free one)")
	return c
}

func (t tunnel) run(ctx context.Context, port uint16) error {
	if err := t.pass(ctx, model.TunnelRequest{}, strings.NewReader(""), io.Discard); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	if err != nil {
		return shell.Usagef("choose another, or leave --port out", "--port: %v", err)
	}
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })() // Accept then returns.
	_, _ = fmt.Fprintf(t.IO.Out, "postgres://%s:%s@%s/?sslmode=disable\n", tunnelUser, t.password, listener.Addr())
	if t.writes {
		t.Note("the client may change %s; Ctrl-C ends the tunnel", t.environment)
	} else {
		t.Note("the client can only read; Ctrl-C ends the tunnel")
	}
	var clients sync.WaitGroup
	defer clients.Wait()
	for {
		conn, err := listener.Accept()
		if ctx.Err() != nil { // That is how a tunnel ends.
			return nil
		} else if err != nil {
			return err
		}
		clients.Go(func() {
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
			backend := pgproto3.NewBackend(conn, conn)
			if err := t.serve(ctx, conn, backend); err != nil {
				backend.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "08004", Message: err.Error()})
				_ = backend.Flush() // The client may have gone.
			}
		})
	}
}

// serve checks the password, because other users of this computer can connect too.
func (t tunnel) serve(ctx context.Context, conn net.Conn, backend *pgproto3.Backend) error {
	backend.SetMaxBodyLen(1 << 10)
	_ = conn.SetReadDeadline(time.Now().Add(time.Minute)) // A failure shows in the read.
	for {
		message, err := backend.ReceiveStartupMessage()
		switch m := message.(type) {
		case nil:
			return err
		case *pgproto3.CancelRequest: // It has the secret of a session.
			cancel, _ := m.Encode(nil)
			return t.pass(ctx, model.TunnelRequest{Cancel: cancel}, strings.NewReader(""), io.Discard)
		case *pgproto3.StartupMessage:
			request := model.TunnelRequest{Parameters: m.Parameters}
			if m.Parameters["database"] == tunnelUser {
				delete(request.Parameters, "database")
			}
			backend.Send(&pgproto3.AuthenticationCleartextPassword{})
			_ = backend.Flush() // The next read reports an error.
			answer, _ := backend.Receive()
			given, ok := answer.(*pgproto3.PasswordMessage)
			if !ok || subtle.ConstantTimeCompare([]byte(given.Password), []byte(t.password)) != 1 {
				return errors.New("the password is not that of this tunnel")
			}
			_ = conn.SetReadDeadline(time.Time{})
			return t.pass(ctx, request, conn, conn)
		default: // It asks for encryption, which the way to the fleet has.
			_, _ = conn.Write([]byte("N"))
		}
	}
}

func (t tunnel) pass(ctx context.Context, r model.TunnelRequest, in io.Reader, out io.Writer) error {
	r.Write = t.writes
	return t.askHost(ctx, t.environment, "the database cannot be reached", model.DataRequest{Tunnel: &r}, in, out)
}
