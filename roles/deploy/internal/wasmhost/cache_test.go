// These tests check that cached code is reused, but only if its digest matches.

package wasmhost_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

func requireAnswer(t *testing.T, g loader.Generation, want string) {
	t.Helper()
	out, err := g.Call(t.Context(), "hook.x", []byte("{}"))
	require.NoError(t, err)
	require.Equal(t, want, string(out))
}

// restart loads a module into a new wasmhost.Host that uses the cache in dir. It asserts that the
// module gives the expected answer, and returns what was logged.
func restart(t *testing.T, dir, answer string) string {
	t.Helper()
	var log bytes.Buffer
	g, err := wasmhost.New(wasmhost.Config{CacheDir: dir, Logger: slog.New(slog.NewTextHandler(&log, nil))}).Load(t.Context(), one(deploytest.Answering(answer), time.Second))
	require.NoError(t, err)
	defer g.Close()
	requireAnswer(t, g, answer)
	return log.String()
}

// cached returns the paths of a module's compiled code and of its digest file in the cache.
func cached(t *testing.T, dir, answer string) (code, digest string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, fmt.Sprintf("%x-*", sha256.Sum256(deploytest.Answering(answer))), "code", "*", "*"))
	require.NoError(t, err)
	require.Len(t, files, 1)
	return files[0], filepath.Join(files[0], "../../../digest")
}

func TestDamagedFilesAreDetectedOrHarmless(t *testing.T) {
	// The two test modules return answers of different lengths, and each length is compiled into the
	// machine code. Loading the wrong cache entry would therefore truncate the long answer.
	const answer, other = `{"long":"answer"}`, `{}`
	dir := t.TempDir()
	require.Empty(t, restart(t, dir, answer)+restart(t, dir, other))
	code, digest := cached(t, dir, answer)
	otherCode, otherDigest := cached(t, dir, other)
	replace := func(path, from string) error {
		content, err := os.ReadFile(from)
		require.NoError(t, err)
		return os.WriteFile(path, content, 0o600)
	}
	for name, damage := range map[string]func() error{
		"another module's code":            func() error { return replace(code, otherCode) },
		"another module's code and digest": func() error { require.NoError(t, replace(digest, otherDigest)); return replace(code, otherCode) },
		"code cut short":                   func() error { return os.Truncate(code, 40) },
		"no code":                          func() error { return os.Remove(code) },
		"an empty digest":                  func() error { return os.Truncate(digest, 0) },
	} {
		require.NoError(t, damage(), name)
		require.Contains(t, restart(t, dir, answer), "does not match its recorded digest", name)
	}

	past := time.Unix(1e9, 0)
	require.NoError(t, os.Chtimes(code, past, past))
	require.Empty(t, restart(t, dir, answer))
	info, err := os.Stat(code)
	require.NoError(t, err)
	require.True(t, info.ModTime().Equal(past), "a sound entry is not compiled again")

	require.Contains(t, restart(t, digest, answer), "not a directory", "a cache that cannot be written only costs time")
}

func TestCachePruningKeepsLoadedAndRecentlyUsedModules(t *testing.T) {
	dir := t.TempDir()
	host := wasmhost.New(wasmhost.Config{CacheDir: dir})
	live, err := host.Load(t.Context(), one(deploytest.Answering(`"live"`), time.Second))
	require.NoError(t, err)
	defer live.Close()
	for i := range 12 {
		g, err := host.Load(t.Context(), one(deploytest.Answering(fmt.Sprint(i)), time.Second))
		require.NoError(t, err)
		g.Close()
	}
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 2+6)
	cached(t, dir, `"live"`)
	requireAnswer(t, live, `"live"`)
}
