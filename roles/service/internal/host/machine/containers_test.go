// This file tests the decisions about a container: its host name, its inner volumes, and the cause of its failure.

package machine

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	v1 "github.com/opencontainers/image-spec/specs-go/v1"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestContainerWithVolumesGetsAStableHostname(t *testing.T) {
	kept := model.Service{Volumes: map[string]string{"db": "/db"}}
	for _, c := range []struct {
		command process.Command
		want    string
	}{
		{process.Command{Purpose: process.Run}, ""},
		{process.Command{Purpose: process.Run, Service: model.Service{Hostname: "rabbit"}}, "rabbit"},
		{process.Command{Purpose: process.Run, Service: kept, Name: model.Web}, "my-shop-production"},
		{process.Command{Purpose: process.Task, Service: kept, Name: "dump"}, "my-shop-production"},
		{process.Command{Purpose: process.Run, Service: kept, Name: "jobs.2"}, "my-shop-production-jobs-2"},
	} {
		c.command.Folder = "/host/environments/my_shop/production"
		require.Equal(t, c.want, hostname(c.command))
	}
}

func TestDockerMountsNoNestedVolumeThroughASymlink(t *testing.T) {
	c := process.Command{Folder: folder.Folder(t.TempDir()), Service: model.Service{Volumes: map[string]string{"db": "/db/"}}}
	volume, outside := c.Folder.Volumes("db"), t.TempDir()
	require.NoError(t, os.MkdirAll(volume, 0o700))
	require.NoError(t, os.Symlink(outside, volume+"/link"))
	keep := func(declared string, docker bool) (spec container.Spec, err error) {
		err = keepInnerVolumes(&spec, c, v1.ImageConfig{Volumes: map[string]struct{}{declared: {}, "/db": {}, "/db2": {}}}, docker)
		return spec, err
	}
	spec, err := keep("/db/a/b", true)
	require.NoError(t, err)
	require.Equal(t, []container.Mount{{Source: volume + "/a/b", Target: "/db/a/b", Shared: true}, {Source: volume + "/a", Target: "/db/a", Shared: true}}, spec.Mounts)
	require.DirExists(t, volume+"/a/b")
	for _, declared := range []string{"/db/link", "/db/link/below"} {
		_, err = keep(declared, true)
		require.ErrorIs(t, err, folder.ErrLink)
		spec, err = keep(declared, false)
		require.NoError(t, err)
		require.Equal(t, container.Spec{HideVolumes: true}, spec)
	}
	require.NoDirExists(t, outside+"/below")
}

func TestOutOfMemoryIsReportedOnlyIfTheKernelCountsAKill(t *testing.T) {
	const killed = "it was killed for lack of memory; limits.memory is 1GiB"
	type report = supervisor.ContainedReport
	for name, c := range map[string]struct {
		code        int
		report      report
		machineKill bool
		want        string
	}{
		"killed at the limit":          {137, report{MemoryKills: 1, RecentlyKilled: true, Final: true}, true, killed},
		"killed by its own timeout":    {137, report{Final: true}, false, "exit status 137"},
		"another container was killed": {137, report{Final: true}, true, "exit status 137"},
		"the first process was killed": {137, report{}, true, killed},
		"killed by an operator":        {137, report{}, false, "exit status 137"},
		"a child was killed long ago":  {1, report{MemoryKills: 1, Final: true}, false, "exit status 1"},
		"a child was killed just now": {1, report{MemoryKills: 1, RecentlyKilled: true, Final: true}, true,
			"exit status 1, after one of its processes was killed for lack of memory; limits.memory is 1GiB"},
	} {
		d := diagnosis{command: process.Command{Key: "web", Limits: model.Limits{Memory: "1GiB"}}, report: c.report}
		if c.machineKill {
			d.lastMachineKill = time.Now()
		}
		err := d.explain(process.ExitError{Code: c.code})
		require.EqualError(t, err, c.want, name)
		require.ErrorIs(t, err, process.ExitError{Code: c.code})
	}
}

func TestOOMKillFailsATaskDespiteExitCodeZero(t *testing.T) {
	for purpose, fails := range map[process.Purpose]bool{process.Task: true, process.Load: true, process.Before: true, process.Exec: false} {
		d := diagnosis{command: process.Command{Purpose: purpose}, report: supervisor.ContainedReport{MemoryKills: 1, Final: true}}
		require.Equal(t, fails, d.explain(nil) != nil, purpose)
	}
}

func TestEachFleetUsesItsOwnHostnameInResticLocks(t *testing.T) {
	name := func(o restorepoint.Origin) string { return resticHostname("environments/db/production", o) }
	own := name(restorepoint.Origin{Fleet: "a", Generation: 1, Number: 1})
	require.Equal(t, own, name(restorepoint.Origin{Fleet: "a", Generation: 1, Number: 2}))
	require.NotEqual(t, own, name(restorepoint.Origin{Fleet: "b", Generation: 1, Number: 1}))
	require.NotEqual(t, own, name(restorepoint.Origin{Fleet: "a", Generation: 2, Number: 1}))
}

func TestContainersShareOneReadingOfTheMachinesMemoryKills(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var kills memoryKills
		count, reads := 0, 0
		read := func() int { reads++; return count }
		for range 50 {
			require.Zero(t, kills.latest(read, time.Second))
		}
		require.Equal(t, 1, reads)

		count++
		killedAt := time.Now()
		require.Equal(t, killedAt, kills.latest(read, 0), "a container that has ended sees the kill at once")
		<-time.After(time.Second)
		require.Equal(t, killedAt, kills.latest(read, time.Second))
		require.Equal(t, 3, reads)
	})
}
