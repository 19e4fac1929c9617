// This file tests a host's reports of its disk space, using small real file systems.

package host_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestHostMeasuresAVolumeOnASeparateDisk(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	volume := m.path("volumes", "db")
	require.NoError(t, os.MkdirAll(volume, 0o755))
	if err := syscall.Mount("tmpfs", volume, "tmpfs", 0, "size=1m"); err != nil {
		sample.Unavailable(t, "no small file system can be mounted: "+err.Error())
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(volume, syscall.MNT_DETACH)) })
	m.startKeeper()
	m.startLink()
	fill := []string{"sh", "-c", "cat /dev/zero >db/rows; exec sleep 600"}
	m.deploy(m.instance("1", "", model.Service{Run: fill, Volumes: map[string]string{"db": "db"}}, nil), 0)
	m.until("the disk is full", func() bool { return strings.Contains(m.output(5), "No space left") })

	m.stopLink() // Restart the link, because a new connection makes the host measure its disks at once.
	m.startLink()
	var disks []model.Disk
	m.until("the report of both disks", func() bool { m.with(func() { disks = m.disks }); return len(disks) == 2 && disks[1].Contents != nil })
	require.True(t, disks[1].Full())
	require.Equal(t, model.DiskContent{Kind: model.ContentVolumes, Environment: shop, Path: m.path(), Bytes: 1 << 20, Files: 2}, disks[1].Contents[0])
	require.Equal(t, m.dir, disks[0].Path)
	require.Empty(t, disks[0].Environments)
	require.Equal(t, volume, disks[1].Path)
	require.Equal(t, []string{shop}, disks[1].Environments)
}

func TestSuggestedFixForAFullDiskFreesSpace(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	if err := syscall.Mount("tmpfs", m.dir, "tmpfs", 0, "size=64m,mode=755"); err != nil {
		sample.Unavailable(t, "no small file system can be mounted: "+err.Error())
	}
	t.Cleanup(func() { require.NoError(t, syscall.Unmount(m.dir, syscall.MNT_DETACH)) })
	files := map[string]int{m.path("set-aside", "R", "volumes", "db", "rows"): 36, m.path("volumes", "db", "rows"): 8, m.dir + "/foreign/file": 12}
	for file, mib := range files {
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		require.NoError(t, os.WriteFile(file, make([]byte, mib<<20), 0o644))
	}
	m.startKeeper()
	judged := func(wanted func(model.Disk) bool) judge.Disk {
		var disks []model.Disk
		m.startLink() // a new connection makes the host measure its disks at once
		defer m.stopLink()
		m.until("the report of the disk", func() bool { m.with(func() { disks = m.disks }); return len(disks) == 1 && wanted(disks[0]) })
		return judge.Disks(record.Snapshot{Hosts: []model.Host{{Name: "web-1", Disks: disks}}})[0]
	}
	p := judged(func(d model.Disk) bool { return d.Contents != nil }).Problems[0]
	t.Log(p.Detail, "\n", p.Fix)
	require.Contains(t, p.Detail, "used by: set-aside volumes of "+shop+" 36 MiB, files outside Forgeyard's folders 12 MiB, volumes of "+shop+" 8.0 MiB")

	var printed []byte
	for _, part := range diagnosis.SplitAdvice(p.Fix) {
		if part.Command {
			require.Contains(t, part.Text, m.dir)
			out, err := exec.CommandContext(t.Context(), "sh", "-c", strings.TrimPrefix(part.Text, "sudo ")).CombinedOutput()
			require.NoError(t, err, string(out))
			printed = append(printed, out...)
		}
	}
	require.Contains(t, string(printed), m.dir+"/foreign")
	require.Empty(t, judged(func(d model.Disk) bool { return !d.NearlyLow() }).Problems)
	require.FileExists(t, m.path("volumes", "db", "rows"))
}
