// This test checks which jobs get the cache of a job on the default branch.

package jobcache

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

func TestCacheAccessDependsOnBranchAndTrust(t *testing.T) {
	main := model.Extras{CacheScope: "main"}
	for name, c := range map[string]struct {
		next   model.Extras
		killed bool   // whether the first job is killed
		trust  string // the next job's trust token
		log    string
	}{
		"the same branch":          {next: main, log: "restored"},
		"another branch":           {next: model.Extras{CacheScope: "topic", CacheFallback: "main"}, log: "copied from the default branch"},
		"a fork":                   {next: model.Extras{CacheScope: "fork"}, log: "empty"},
		"no scope":                 {log: "empty, and will not be kept"},
		"another image":            {next: model.Extras{CacheScope: "main", Image: "debian"}, log: "empty"},
		"the first job was killed": {next: main, killed: true, log: "empty"},
		"the agent became trusted": {next: main, trust: "token", log: "empty"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			kept := cache.NewStore(filepath.Join(dir, "cache"), 1<<20, 0)
			require.NoError(t, kept.Load(t.TempDir()))
			m := New(Config{Dir: dir, Store: kept, Space: 1 << 20, Remove: os.RemoveAll})
			workspaces := workspace.NewManager(dir, 1, os.RemoveAll, nil)
			run := func(lease string, j model.Extras, trust string, whole bool) (string, bool) {
				var log strings.Builder
				w, err := workspaces.Create(t.Context(), lease, "", false)
				require.NoError(t, err)
				require.NoError(t, m.AdoptTrust(trust, w))
				j.Caches = []string{"~/deps"}
				held, err := m.Restore(t.Context(), j, w, &log)
				require.NoError(t, err)
				warm := errors.Is(os.Mkdir(w.Path(workspace.Home+"/deps/module"), 0o700), fs.ErrExist)
				require.Nil(t, m.Keep(held, w, whole, &log))
				return log.String(), warm
			}
			run("l1", main, "", !c.killed)
			log, warm := run("l2", c.next, c.trust, true)
			require.Contains(t, log, "== cache ~/deps: "+c.log)
			require.Equal(t, !strings.HasPrefix(c.log, "empty"), warm)
		})
	}
}
