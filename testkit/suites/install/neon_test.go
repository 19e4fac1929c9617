//go:build e2e

// This file tests init against a server that refuses password hashes, as Neon does.

package install

import (
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/stretchr/testify/require"
)

const neonRefusal = `DO $$ BEGIN RAISE EXCEPTION USING ERRCODE = 'XX000',
	MESSAGE = 'Received HTTP code 400 from control plane: {"error":"Neon only supports being given plaintext passwords"}'; END $$`

// refuseHashes starts a PostgreSQL proxy and returns its address. The proxy rejects every statement
// that contains a password hash, with the same error as the hosting provider Neon.
func (s *site) refuseHashes(refused *atomic.Int32) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(s.t, err)
	var all sync.WaitGroup
	s.t.Cleanup(func() { _ = l.Close(); all.Wait() })
	serve := func(client net.Conn) {
		defer client.Close()
		server, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", s.pg.Port()))
		if err != nil {
			return
		}
		defer server.Close()
		all.Go(func() { _, _ = io.Copy(client, server); _ = client.Close() })
		from := pgproto3.NewBackend(client, client)
		m, err := from.ReceiveStartupMessage()
		for ; err == nil; m, err = from.Receive() {
			if q, ok := m.(*pgproto3.Query); ok && strings.Contains(q.String, "SCRAM-SHA-256$") {
				q.String = neonRefusal
				refused.Add(1)
			}
			// The client's first reply during the login has a different message format.
			auth := uint32(pgproto3.AuthTypeSASLContinue)
			if _, ok := m.(*pgproto3.StartupMessage); ok {
				auth = pgproto3.AuthTypeSASL
			}
			_ = from.SetAuthType(auth) // This cannot fail, because both authentication types are known.
			text, _ := m.Encode(nil)   // The error is ignored, because the message was just decoded.
			if _, err := server.Write(text); err != nil {
				return
			}
		}
	}
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { serve(client) })
		}
	})
	return l.Addr().String()
}

func TestInitWorksIfPostgresRefusesHashedPasswords(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	var refused atomic.Int32
	init := "forgeyard init --host ci-1.example.org --postgres 'postgres://admin:PASSWORD@" + s.refuseHashes(&refused) + "/postgres?sslmode=disable'"
	require.Contains(t, s.run(init), "the database is ready")
	require.EqualValues(t, 2, refused.Load(), "the hash of each role was tried first")

	// With --print-sql, init connects to nothing.
	statements := s.run("forgeyard init --out neon --print-sql --postgres postgres://ep-example.neon.tech")
	owner, err := os.ReadFile(filepath.Join(s.dir, "neon/postgres/owner.url"))
	require.NoError(t, err)
	require.Contains(t, statements, strings.FieldsFunc(string(owner), func(r rune) bool { return r == ':' || r == '@' })[2])
	require.NotContains(t, statements, "SCRAM")
}
