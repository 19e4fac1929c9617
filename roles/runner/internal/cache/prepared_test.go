// This file tests source trees that an agent unpacks in advance. They must not evict job caches, are limited in number, and do not survive a restart.

package cache

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/prepared"
)

func TestPreparedSourceTreesUseOnlySpareCacheSpace(t *testing.T) {
	dir, key := t.TempDir(), strings.Repeat("0", 32)
	s := NewStore(dir, 4*BlockSize, 0)
	putTree := func(base byte) {
		require.NoError(t, s.PutTree(model.Digest{base}, &prepared.Seal{}, t.TempDir(), t.TempDir(), 2))
	}
	makeRoom := func(base byte, bytes int64) bool {
		made, err := s.MakeRoomForTree(model.Digest{base}, bytes, t.TempDir())
		require.NoError(t, err)
		return made
	}
	hasTree := func(base byte) bool {
		return s.TakeTree(model.Digest{base}, filepath.Join(t.TempDir(), "tree")) != nil
	}

	putTree(1)
	putTree(2)
	putTree(3)
	require.False(t, hasTree(1), "the oldest beyond their number")

	kept, err := s.Put(Item{Key: key, Derived: true}, 3*BlockSize, Memory{}, t.TempDir(), t.TempDir())
	require.NoError(t, err)
	require.True(t, kept)
	require.False(t, hasTree(2), "it has given way to a cache")
	require.False(t, makeRoom(3, BlockSize), "a tree does not displace its like")
	require.False(t, makeRoom(4, 2*BlockSize), "nor a cache")
	require.True(t, hasTree(3))
	require.False(t, hasTree(3), "a tree serves one job")

	putTree(3)
	require.True(t, makeRoom(4, BlockSize))
	require.False(t, hasTree(3), "it has given way to the tree of a newer base")

	putTree(4)
	s = NewStore(dir, 1<<62, 0)
	require.NoError(t, s.Load(t.TempDir()))
	left, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, left, 1)
	require.Contains(t, left[0].Name(), key)
	require.False(t, makeRoom(4, 1<<60), "the disk is for jobs")
}
