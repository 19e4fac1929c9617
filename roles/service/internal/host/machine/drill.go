// This file implements what a drill needs of the machine: the readiness of a container without a network, and the free memory.

package machine

import (
	"context"
	"math"
	"time"

	"github.com/prometheus/procfs"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// watchReadiness calls c.Ready once the container is ready. It reads the container's sockets, because no probe could connect to it.
func (m *Machine) watchReadiness(c process.Command, name string) (stop func()) {
	if c.Ready == nil {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var watching tasks.Children
	watching.Go(func() {
		for pid := 0; backoff.Sleep(ctx, 50*time.Millisecond) == nil; {
			if r, err := m.containers.runtime(); err == nil && pid == 0 && supervisor.HasFirstProcess(m.containers.folder(name, supervisor.ContainedFile)) {
				pid = r.PID(ctx, name)
			}
			listens := pid != 0 && (c.ImagePort == 0 || container.Listens(pid, c.ImagePort) == container.Reachable)
			if listens && (c.Service.Health.Command == nil || supervisor.ReadContainedReport(m.containers.folder(name, reportFile)).Health.Healthy) {
				c.Ready()
				return
			}
		}
	})
	return func() { cancel(); watching.Wait() }
}

// Memory implements workspace.Machine.
func (m *Machine) Memory() process.Memory {
	memory := process.Memory{Available: math.MaxInt64, Kills: supervisor.MachineMemoryKills()}
	if proc, err := procfs.NewDefaultFS(); err == nil {
		if info, err := proc.Meminfo(); err == nil && info.MemAvailableBytes != nil {
			memory.Available = int64(*info.MemAvailableBytes)
		}
	}
	return memory
}
