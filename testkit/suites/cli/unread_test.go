//go:build e2e

// This file tests how processes behave when nothing reads their log output.

package cli

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// unread creates a named pipe at the given path and fills it, so that every write to it blocks forever.
func unread(t *testing.T, file string) {
	t.Helper()
	require.NoError(t, syscall.Mkfifo(file, 0o600))
	fd, err := syscall.Open(file, syscall.O_RDWR|syscall.O_NONBLOCK, 0)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, syscall.Close(fd)) })
	for err == nil {
		_, err = syscall.Write(fd, make([]byte, 512))
	}
	require.True(t, errors.Is(err, syscall.EAGAIN), "%v", err)
}

// A blocked log must not keep a daemon from working or exiting.
func TestDaemonWorksAndExitsWhileItsLogIsBlocked(t *testing.T) {
	t.Parallel()
	s := newSite(t, product(t))
	unread(t, s.log())
	d := s.start(t, "--bootstrap").leads()
	require.NoError(t, d.Signal(syscall.SIGTERM))
	require.Zero(t, d.ExitCode())
}

func TestAgentExitsOnSIGTERMEvenIfItsLogOutputIsBlocked(t *testing.T) {
	t.Parallel()
	s := newSite(t, product(t))
	out, dir := filepath.Join(s.dir, "out"), filepath.Join(s.dir, "agent")
	unread(t, out)
	cert, key := s.issue(t, s.ca, pki.Subject{Kind: pki.KindAgent, ID: "agent-1"}, "agent", pki.Validity{})
	args := []string{"agent", "--cert", cert, "--key", key, "--ca", s.CA, "--dir", dir, "--endpoints", s.Agents}
	p, err := fleet.StartProcess("agent", s.exe, args, nil, s.dir, out)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Kill()) })
	eventually(t, "it runs", func() bool {
		_, err := os.Stat(filepath.Join(dir, "lock"))
		return err == nil
	})
	require.NoError(t, p.Signal(syscall.SIGTERM))
	require.Zero(t, p.ExitCode())
}
