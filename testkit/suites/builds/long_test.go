//go:build e2e

// This file has the long seeded tests, and tests agents of an earlier Forgeyard release, which cannot cache base source archives.

package builds

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestJobsGetTheRightSourceFilesAcross200Commits(t *testing.T) { seededTrees(t, 200) }

func TestIncrementalMakeStaysCorrectOver50Pushes(t *testing.T) { makeWithACache(t, 50) }

func TestAgentOfAnOlderForgeyardVersionGetsTheFullSourceArchive(t *testing.T) {
	t.Parallel()
	binary := filepath.Join(t.TempDir(), "forgeyard")
	require.NoError(t, os.Symlink(scenario.Binary(t), binary))
	m := newTeamWith(t, "1m", fleet.Options{Binary: binary, Agents: 1})
	require.NoError(t, os.Remove(binary))
	require.NoError(t, os.Symlink(released.BinaryOf(t, released.Third), binary))
	require.NoError(t, m.fleet.Agents()[0].Kill())
	require.NoError(t, m.fleet.Agents()[0].Start())

	repo := m.create("shop")
	m.run("repo", "add", "work", shop)
	head := repo.Commit(trunk, "", pushes.Files{buildFile: inventory, ".bulk": strings.Repeat("x", 300<<10), "stays": "1", "gone": "1", "becomes": "1"})
	repo.Git("push", "origin", "main")
	m.reaches("main", head, model.Succeeded)
	head = repo.Commit(trunk, head, pushes.Files{"gone": pushes.Deleted, "becomes/folder": pushes.Executable("2")})
	repo.Git("push", "origin", "main")
	m.sees(m.reaches("main", head, model.Succeeded), "ref "+trunk, "version main.2-"+head[:7], "ci true push ",
		fmt.Sprintf("file becomes/folder 755 %d 2", pushes.CommitTime), fmt.Sprintf("file stays 644 %d 1", pushes.CommitTime))
	var bases, assembled int
	require.NoError(t, m.fleet.Query(t.Context(), `SELECT count(DISTINCT base_id), count(whole) FROM forge.source_changes`, nil, &bases, &assembled))
	require.Equal(t, []int{1, 2}, []int{bases, assembled})
}
