//go:build e2e

// This file tests two copies of a cluster that share an artifact store on a full disk.

package storesite

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestStoreDetectsASecondClusterEvenOnAFullDisk(t *testing.T) {
	ctx, id, dir := t.Context(), cluster.NewClusterID(), t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
		sample.Unavailable(t, "cannot mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	own := newSite(t, id, "file://"+dir, false).open()
	require.NoError(t, own.Owns(ctx))
	stop := newSite(t, id, "file://"+dir, true).open().live()
	require.ErrorIs(t, os.WriteFile(filepath.Join(dir, "ballast"), make([]byte, 1<<20), 0o600), syscall.ENOSPC)

	require.ErrorContains(t, artifact.MayDelete(ctx, own.blobs), "another copy of this cluster, also uses the artifact store")
	stop()
	require.NoError(t, artifact.MayDelete(ctx, own.blobs))
}
