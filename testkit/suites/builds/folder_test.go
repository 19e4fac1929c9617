//go:build e2e

// This file tests a forge that is a local folder.

package builds

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestLocalPushStartsABuildWithoutPolling(t *testing.T) {
	dir := t.TempDir()
	forge := fmt.Sprintf(`Git(name: "folder", url: %q, poll: "1h")`, dir)
	data, err := os.MkdirTemp("", "builds") // Do not use t.TempDir, which PostgreSQL's user cannot enter.
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(data)) })
	f, err := fleet.Start(t.Context(), fleet.Options{Dir: data, Binary: scenario.Binary(t), Nodes: 1, Forges: []string{forge}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Stop(context.Background())) })
	awaitBuild := func(commit string) {
		require.Eventually(t, func() bool {
			return f.Query(t.Context(), `SELECT id FROM forge.builds WHERE commit = $1`, []any{commit}, new(string)) == nil
		}, time.Minute, 10*time.Millisecond)
	}
	repo := pushes.NewRepo(t, filepath.Join(dir, "shop.git"))
	head := repo.Commit("refs/heads/main", "", pushes.Files{"page": "first"})
	require.NoError(t, f.Nodes()[0].Call(t.Context(), http.MethodPost, "/v1/repositories", map[string]string{"forge": "folder", "name": "shop"}, nil))
	awaitBuild(head)
	for _, ref := range []string{"refs/heads/main", "refs/heads/in/new/folders", "refs/heads/in/new/folders", "refs/tags/v1"} {
		head = repo.Commit(ref, head, pushes.Files{"page": head})
		awaitBuild(head)
	}
}
