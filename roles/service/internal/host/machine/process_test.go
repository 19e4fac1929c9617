// This file tests what the machine measures of a command that runs under a real supervisor.

package machine

import (
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
)

func TestSpentTimeIncludesTheCommandsChildren(t *testing.T) {
	m, dir := &Machine{dir: t.TempDir(), log: slog.New(slog.DiscardHandler)}, t.TempDir()
	var spent time.Duration
	c := process.Command{
		// The kernel kills the inner shell once it has used a second of processor time.
		Argv: []string{"/bin/sh", "-c", "(ulimit -t 1; while :; do :; done); true"},
		Dir:  dir, Folder: folder.Folder(dir), Output: io.Discard, Started: func() {},
		Spent: func(d time.Duration) { spent = d },
	}
	require.NoError(t, m.start(t.Context(), c, account{name: "forgeyard"}, nil))
	require.Greater(t, spent, time.Second/2)
}
