// This file tests that the files of hashicorp/raft v1.8.0 open. Forgeyard was built with that version up to 0.13.0, and
// the two seeds that the tests read were committed in that time. They are never rewritten; see package corpus.

package storage

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"
)

// committedSeed returns the arguments of a fuzz target's committed seed that are bytes or strings.
func committedSeed(t *testing.T, target, name string) (args [][]byte) {
	text, err := os.ReadFile(filepath.Join("testdata", "fuzz", target, name))
	require.NoError(t, err)
	for line := range strings.Lines(string(text)) {
		kind, literal, _ := strings.Cut(strings.TrimSuffix(line, ")\n"), "(")
		if kind == "[]byte" || kind == "string" {
			value, err := strconv.Unquote(literal)
			require.NoError(t, err)
			args = append(args, []byte(value))
		}
	}
	return args
}

func TestLogWrittenWithRaftV180Opens(t *testing.T) {
	path := filepath.Join(t.TempDir(), LogFile)
	require.NoError(t, os.WriteFile(path, committedSeed(t, "FuzzBoltFile", "log")[0], 0o600))
	require.NoError(t, checkBoltFile(path))
	bolt, err := OpenBolt(path, false)
	require.NoError(t, err)
	defer func() { require.NoError(t, bolt.Close()) }()

	stable, err := openStable(bolt)
	require.NoError(t, err)
	term, err := stable.GetUint64([]byte(KeyCurrentTerm))
	require.NoError(t, err)
	require.EqualValues(t, 3, term)

	last, err := bolt.LastIndex()
	require.NoError(t, err)
	require.EqualValues(t, 12, last)
	for index := uint64(1); index <= last; index++ {
		var entry raft.Log
		require.NoError(t, bolt.GetLog(index, &entry))
		require.NoError(t, unsealEntry(index, &entry))
		require.EqualValues(t, 2, entry.Term)
		require.Equal(t, bytes.Repeat([]byte{'x'}, 40), entry.Data)
	}
	require.NoError(t, bolt.StoreLog(&raft.Log{Index: last + 1, Term: term}))
}

func TestSnapshotWrittenWithRaftV180Opens(t *testing.T) {
	store, err := OpenSnapshots(t.TempDir(), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	dir := filepath.Join(store.dir, "2-9-1796000000000")
	require.NoError(t, os.Mkdir(dir, 0o700))
	seed := committedSeed(t, "FuzzSnapshotMeta", "whole")
	for i, name := range []string{MetaFile, StateFile, SealFile} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), seed[i], 0o600))
	}

	found, err := store.All()
	require.NoError(t, err)
	require.Len(t, found, 1)
	require.NoError(t, found[0].Err)
	meta := found[0].Meta
	require.Equal(t, []uint64{2, 9, 7}, []uint64{meta.Term, meta.Index, meta.ConfigurationIndex})
	require.Equal(t, []raft.Server{
		{Suffrage: raft.Voter, ID: "a", Address: "a"}, {Suffrage: raft.Nonvoter, ID: "b", Address: "b"},
	}, meta.Configuration.Servers)
	_, err = store.restore(found[0])
	require.NoError(t, err)
}
