//go:build e2e

// An incomplete snapshot whose tag cannot be changed at first, with the real restic.

package restic

import (
	"context"
	"io"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestIncompleteSnapshotNeverReplacesACompleteOne(t *testing.T) {
	program, err := exec.LookPath("restic")
	if err != nil {
		sample.Unavailable(t, "restic is missing; make programs installs it")
	}
	ctx, dir, repository := t.Context(), folder.Folder(t.TempDir()), t.TempDir()
	require.NoError(t, os.MkdirAll(dir.Restic("cache"), 0o700))
	require.NoError(t, os.MkdirAll(dir.Data(), 0o700))
	var backupExit, tagExit error
	tagWorks := false
	c := Client{Access: Access{Of: "shop/production", Folder: dir, Log: io.Discard}, Run: func(ctx context.Context, call Call) error {
		if call.Args[0] == "tag" && !tagWorks {
			return tagExit
		}
		cmd := exec.CommandContext(ctx, program, call.Args...)
		cmd.Env = []string{"RESTIC_REPOSITORY=" + repository, "RESTIC_PASSWORD=test", "RESTIC_CACHE_DIR=" + dir.Restic("cache")}
		cmd.Dir, cmd.Stdout, cmd.Stderr = string(dir), call.Output, call.Errors
		if err := cmd.Run(); err != nil || call.Args[0] != "backup" {
			return err
		}
		return backupExit
	}}
	require.NoError(t, c.Init(ctx))
	contents := Contents{Paths: []string{folder.DataName}, Version: "1"}
	complete, err := c.Backup(ctx, contents)
	require.NoError(t, err)
	requireOnlyComplete := func(list []model.Snapshot, err error) {
		t.Helper()
		require.NoError(t, err)
		require.Len(t, list, 1)
		require.Equal(t, complete.ID, list[0].ID)
	}

	backupExit, tagExit = process.ExitError{Code: incomplete}, process.ExitError{Code: 1}
	_, err = c.Backup(ctx, contents)
	require.ErrorContains(t, err, "may still be tagged as complete")
	requireOnlyComplete(c.List(ctx))

	tagExit = nil
	_, err = c.Retain(ctx, model.Keep{Last: 1})
	require.ErrorContains(t, err, "restic has not changed its tag")

	tagWorks = true
	require.NoError(t, c.markIncomplete(ctx, "0123abcd"), "a snapshot that is gone must not block the others")
	require.NoFileExists(t, c.incompleteFile())
	requireOnlyComplete(c.Retain(ctx, model.Keep{Last: 1}))
}
