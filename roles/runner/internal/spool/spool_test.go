// These tests cover logs on a full or nearly full disk.

package spool

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// Output that arrives while the disk is full is replaced by a notice, and later output is kept.
func TestLoggingResumesAfterAFullDisk(t *testing.T) {
	space := NewSpace(t.TempDir(), wire.MaxLog, 0)
	s := New(space.dir, "l1", 0, space)
	for _, free := range []int64{0, 1 << 60, 1 << 60, 0} {
		space.free, space.untilNextCheck = free, 0
		_, err := io.WriteString(s, "a line\n")
		require.NoError(t, err)
	}
	text, err := os.ReadFile(s.path)
	require.NoError(t, err)
	require.Equal(t, "a line\n\n== output is missing here: "+lowDisk(1<<60)+"\na line\n", string(text))
	require.EqualValues(t, len(text), space.held)
	require.Equal(t, 1, strings.Count(string(text), "=="))
	require.NoError(t, s.Remove())
	require.Zero(t, space.held)
}

// If the disk has no room even for the notice about dropped output, the notice is written later: before the next output, or at the end of the log.
func TestNoticeOfDroppedOutputIsWrittenOnceTheDiskHasSpaceAgain(t *testing.T) {
	space := NewSpace(t.TempDir(), wire.MaxLog, 0)
	s := New(space.dir, "l1", 0, space)
	require.NoError(t, s.Create())
	disk := s.f
	full, err := os.OpenFile("/dev/full", os.O_RDWR, 0)
	require.NoError(t, err)
	defer full.Close()
	for _, f := range []*os.File{disk, full, full, disk, full} {
		s.f = f
		_, err := io.WriteString(s, "a line\n")
		require.NoError(t, err)
	}
	s.f = disk
	size := s.End()
	text, err := os.ReadFile(s.path)
	require.NoError(t, err)
	const gap = "\n== output is missing here: the agent's disk is full\n"
	require.Equal(t, "a line\n"+gap+"a line\n"+gap, string(text))
	require.EqualValues(t, len(text), size)
	require.Equal(t, size, space.held)
	require.NoError(t, s.Remove())
	require.Zero(t, space.held)
}

// The notice about missing output may exceed the log's limit.
func TestNoticeOfDroppedOutputMayExceedTheLogLimit(t *testing.T) {
	space := NewSpace(t.TempDir(), wire.MaxLog, 0)
	s := New(space.dir, "l1", 10, space)
	for _, free := range []int64{0, 1 << 60, 0} {
		space.free, space.untilNextCheck = free, 0
		_, err := io.WriteString(s, "a line\n")
		require.NoError(t, err)
	}
	text, err := os.ReadFile(s.path)
	require.NoError(t, err)
	require.True(t, strings.HasSuffix(string(text), "it is limited to 10 bytes, the rest of the output was dropped\n"), "%s", text)
	require.NoError(t, s.Remove())
}

// A truncated log gets exactly one truncation notice, however often the agent restarts, and even if the disk has no room for it.
func TestTruncationNoticeIsWrittenOnce(t *testing.T) {
	space := NewSpace(t.TempDir(), wire.MaxLog, 0)
	s := New(space.dir, "l1", 0, space)
	_, err := io.WriteString(s, "one\n")
	require.NoError(t, err)
	require.NoError(t, s.Close())
	// Each iteration simulates an agent restart. In the first, the file is read-only, so writing the truncation notice fails.
	for _, mode := range []int{os.O_RDONLY, os.O_RDWR, os.O_RDWR} {
		left, err := Left(space.dir, space)
		require.NoError(t, err)
		s = left["l1"]
		require.NoError(t, s.Close())
		s.f, err = os.OpenFile(s.path, mode, 0)
		require.NoError(t, err)
		s.Compare(900)
		require.NoError(t, s.Resume(0))
		const want = "one\n\n== output is missing here: the log had 900 bytes, and the agent's disk has kept 4\n"
		size, _ := s.State()
		require.EqualValues(t, len(want), size)
		for at := range size {
			rest := make([]byte, size-at)
			require.NoError(t, s.Read(rest, at))
			require.Equal(t, want[at:], string(rest))
		}
		require.NoError(t, s.Close())
	}
}
