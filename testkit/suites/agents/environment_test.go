//go:build e2e

// This file tests that a job can create sockets below TMPDIR, and that short secrets do not garble its log.

package agents

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func shortTemp(t *testing.T, s *site) {
	a := s.agent(t, "temp", "--dir", strings.Repeat("long", 30))
	id := s.submit(t, a, "attempt_limit: 1\nrun: test ! -L $TMPDIR; printf %s $TMPDIR >temp; mv temp "+a.dir+"/temp; sleep 600")
	var temp []byte
	await(t, "the job runs", func() bool {
		temp, _ = os.ReadFile(filepath.Join(a.dir, "temp"))
		return len(temp) > 0
	})
	dir := filepath.Join(string(temp), "TestServerAcceptsClient1234567890", "001")
	require.NoError(t, os.MkdirAll(dir, 0o700))
	socket, err := net.Listen("unix", filepath.Join(dir, "test.sock"))
	require.NoError(t, err)
	require.NoError(t, socket.Close())

	require.NoError(t, a.Kill())
	a.start(t)
	s.ends(t, id, "failed")
	_, err = os.Lstat(filepath.Dir(string(temp)))
	require.ErrorIs(t, err, os.ErrNotExist, "the next process removes the link")
}

func shortSecrets(t *testing.T, s *site) {
	secrets := t.TempDir()
	for name, value := range map[string]string{"ONE": "1\n", "SPACE": " ", "STAGE": "prod", "TOKEN": "long enough"} {
		write(t, filepath.Join(secrets, name), value)
	}
	log := s.succeeds(t, s.agent(t, "secrets", "--secrets-dir", secrets), "secrets: [ONE, SPACE, STAGE, TOKEN]\nrun: echo built 12 products with $ONE $TOKEN")
	require.Contains(t, log, "built 12 ***ucts with 1 ***\n")
	require.Contains(t, log, "the secret ONE has fewer than 4 bytes and is not masked")
	require.Contains(t, log, "the secret STAGE has fewer than 8 bytes")
	require.NotContains(t, log, "secret TOKEN")
}
