// This file tests when two job attempts get the same workspace path.

package workspace

import (
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWorkspacePathIsReusedOnlyByTheNextJobWithTheSameCaches(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string // the cache family of each attempt; attempts of one family share their caches
		overlap, same bool
	}{
		"no caches":                    {},
		"one family":                   {first: "a", second: "a", same: true},
		"one family, at the same time": {first: "a", second: "a", overlap: true},
		"two families":                 {first: "a", second: "b"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m, began := NewManager(t.TempDir(), 2, RemoveAll, slog.Default()), time.Now()
				first, err := m.Create(t.Context(), "lease-1", c.first, false)
				require.NoError(t, err)
				require.NoError(t, os.WriteFile(first.Path(Home+"/left"), nil, 0o600))
				var kept atomic.Bool
				release := sync.OnceFunc(func() {
					m.Release(first, func() { kept.Store(assert.FileExists(t, first.Path(Home+"/left"))) }, func() {})
				})
				if !c.overlap {
					release()
				}
				second, err := m.Create(t.Context(), "lease-2", c.second, false)
				require.NoError(t, err)
				require.Equal(t, c.same, first.Root == second.Root)
				require.Equal(t, c.same, kept.Load(), "the layers are kept early only for the family's next job")
				require.Zero(t, time.Since(began))
				require.NoFileExists(t, second.Path(Home+"/left"))

				release()
				m.Release(second, nil, func() {})
				m.Wait()
				left, err := os.ReadDir(m.Dir())
				require.NoError(t, err)
				require.Empty(t, left)
			})
		})
	}
}
