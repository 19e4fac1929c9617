// This file tests what pruning deletes.

package revisions

import (
	"context"
	"io/fs"
	"log/slog"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
)

type runtime struct{ Machine }

func (runtime) RemoveImages(_ context.Context, records string) error { return os.RemoveAll(records) }

func TestPruneDeletesAllButTheKeptRevisions(t *testing.T) {
	for name, c := range map[string]struct{ keep, want []string }{
		"one revision":       {[]string{"b", "b"}, []string{"data/uploads", "images/b", "revisions/b"}},
		"a partial download": {[]string{"c"}, []string{"data/uploads", "staging/c"}},
		"nothing":            {nil, []string{"data/uploads"}},
	} {
		dir := t.TempDir()
		for _, path := range []string{"revisions/a/bin", "revisions/b", "revisions/z.old", "staging/c", "images/a", "images/b", "data/uploads"} {
			require.NoError(t, os.MkdirAll(dir+"/"+path, 0o755))
		}
		s := &Store{Folder: folder.Folder(dir), Loop: eventloop.New(t.Context()), Machine: runtime{}, Logger: slog.Default()}
		require.True(t, s.Prune(c.keep), name)
		for s.Loop.Jobs() > 0 {
			s.Loop.Next()
		}
		left, err := fs.Glob(os.DirFS(dir), "*/*")
		require.NoError(t, err)
		require.Equal(t, c.want, left, name)
		require.Equal(t, c.keep == nil, s.Empty(), name)
		require.False(t, s.Prune(c.keep), "%s: the disk is read again only after Rescan", name)
		s.Rescan()
		require.True(t, s.Prune(c.keep), name)
	}
}
