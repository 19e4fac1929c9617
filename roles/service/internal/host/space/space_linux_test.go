// This file tests the measurement of disk space, using a small dedicated file system.

package space

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const mib = 1 << 20

func mount(t *testing.T, source, dir string, flags uintptr) {
	require.NoError(t, os.MkdirAll(dir, 0o755))
	if err := syscall.Mount(source, dir, "tmpfs", flags, "size=64m"); err != nil {
		sample.Unavailable(t, "no small file system can be mounted: "+err.Error())
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
}

func write(t *testing.T, path string, size int) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, make([]byte, size), 0o600))
}

func TestDiskUsageCountsEachBlockOnce(t *testing.T) {
	dir := t.TempDir()
	mount(t, "tmpfs", dir, 0)
	shop, images := dir+"/environments/shop/production", dir+"/images"
	write(t, shop+"/volumes/uploads/file", 8*mib)
	require.NoError(t, os.Link(shop+"/volumes/uploads/file", shop+"/volumes/uploads/link"))
	write(t, shop+"/data/sparse", 0)
	require.NoError(t, os.Truncate(shop+"/data/sparse", 1<<40))
	require.NoError(t, os.Symlink(dir, shop+"/data/loop"))
	write(t, shop+"/set-aside/R/volumes/uploads/file", 6*mib)
	write(t, shop+"/output.log", mib)
	write(t, shop+"/requests.log.1", mib)
	write(t, shop+"/revisions/1/program", mib)
	write(t, images+"/layer", 4*mib)
	mount(t, "tmpfs", images+"/merged", 0)
	write(t, images+"/merged/layer", 4*mib)
	mount(t, shop+"/volumes/uploads", images+"/bound", syscall.MS_BIND)

	parts := append(Environments(dir+"/environments"), Folder(model.ContentImages, images), Folder(model.ContentAgent, dir+"/missing"))
	var got []string
	for _, c := range Measure(t.Context(), model.Disk{Size: 64 * mib, Free: 40 * mib}, parts, time.Minute) {
		require.False(t, c.Partial)
		got = append(got, fmt.Sprint(c.Kind, " ", c.Bytes/mib))
	}
	require.Equal(t, []string{"volumes 8", "set-aside 6", "images 4", "other 3", "logs 2", "revisions 1"}, got)
}

func TestDiskUsageRanksByFileCountWhenInodesAreScarce(t *testing.T) {
	dir := t.TempDir()
	write(t, dir+"/images/layer", mib)
	for i := range 2 * entriesPerRead {
		write(t, fmt.Sprint(dir, "/sessions/", i), 0)
	}
	parts := []Part{Folder(model.ContentImages, dir+"/images"), Folder(model.ContentVolumes, dir+"/sessions")}
	disk := model.Disk{Size: 64 * mib, Free: 60 * mib, Inodes: 600}
	largest := Measure(t.Context(), disk, parts, time.Minute)[0]
	require.Equal(t, model.ContentVolumes, largest.Kind)
	require.EqualValues(t, 2*entriesPerRead+1, largest.Files)

	for _, c := range Measure(t.Context(), disk, parts, 0) {
		require.True(t, c.Partial, "a measurement that has run out of time says so")
	}
}
