// This file diagnoses two problems of containers: processes that the kernel kills for lack of memory, and volumes that belong to another user.

package machine

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// reportFile is the file in a container's folder that holds its supervisor.ContainedReport.
const reportFile = "report.json"

// diagnosis explains a container's problems to the user. It works from the reports written by Forgeyard's first process in that container.
type diagnosis struct {
	command  process.Command
	user     account
	rootless bool

	report          supervisor.ContainedReport
	lastMachineKill time.Time
}

// memoryKills watches the machine's count of out-of-memory kills for all containers. The kernel needs longer to
// report that count than anything else in a diagnosis takes.
type memoryKills struct {
	mu     sync.Mutex
	count  int
	readAt time.Time
	roseAt time.Time
}

// latest returns the time when the count was last seen to rise. It calls read, unless it has done so within maxAge.
func (k *memoryKills) latest(read func() int, maxAge time.Duration) time.Time {
	k.mu.Lock()
	defer k.mu.Unlock()
	if time.Since(k.readAt) >= maxAge {
		count := read()
		if k.readAt = time.Now(); count > k.count {
			k.count, k.roseAt = count, k.readAt
		}
	}
	return k.roseAt
}

// diagnose starts monitoring a container for causes of failure, such as an out-of-memory kill. Call the returned
// function with the command's error. It stops the monitoring, and adds the cause to the error if one is known.
func (m *Machine) diagnose(c process.Command, user account, name string) (explain func(error) error) {
	d := &diagnosis{command: c, user: user}
	earlierKill := m.memoryKills.latest(supervisor.MachineMemoryKills, 0)
	if r, err := m.containers.runtime(); err == nil {
		d.rootless = r.Rootless()
	}
	update := func(maxAge time.Duration) {
		d.update(supervisor.ReadContainedReport(m.containers.folder(name, reportFile)))
		if kill := m.memoryKills.latest(supervisor.MachineMemoryKills, maxAge); kill.After(earlierKill) {
			d.lastMachineKill = kill
		}
	}
	ended := make(chan struct{})
	var polling sync.WaitGroup
	polling.Go(func() {
		const interval = supervisor.ReportInterval
		for ; ; update(interval / 2) {
			select {
			// One wake-up serves all containers.
			case <-time.After(time.Until(time.Now().Truncate(interval).Add(interval))):
			case <-ended:
				return
			}
		}
	})
	return func(result error) error {
		close(ended)
		polling.Wait()
		update(0)
		return d.explain(result)
	}
}

// warnOfUnwatchedFiles assumes that an adopted container has changed files, unless its first process looks at them.
func (m *Machine) warnOfUnwatchedFiles(ctx context.Context, c process.Command, name string) {
	report := supervisor.ReadContainedReport(m.containers.folder(name, reportFile))
	if c.Warn == nil || c.Image == nil || report.Unkept != "" {
		return
	}
	if image, err := m.describe(ctx, *c.Image); err == nil && c.Service.LosesData(image.Config.Volumes) {
		c.Warn(wire.WarnUnkeptChanged, wire.UnkeptChanged)
	}
}

// update compares a container's status report with the previous one. It logs or warns about new events, such as an out-of-memory kill.
func (d *diagnosis) update(next supervisor.ContainedReport) {
	c, last := d.command, d.report
	if next == (supervisor.ContainedReport{}) {
		return
	}
	d.report = next
	if next.MemoryKills > last.MemoryKills {
		text := fmt.Sprintf("the kernel has killed a process of the container for lack of memory (%d so far); %s", next.MemoryKills, d.memoryLimit())
		if last.MemoryKills == 0 && c.Warn != nil && !next.Final {
			c.Warn(wire.WarnOutOfMemory, text) // only the first warning of a kind reaches the log
		} else if c.Note != nil {
			c.Note(text)
		}
	}
	if next.Unkept == supervisor.UnkeptChanged && last.Unkept != next.Unkept && c.Warn != nil {
		c.Warn(wire.WarnUnkeptChanged, wire.UnkeptChanged)
	}
	if text := d.unwritableVolume(); last.Unwritable == nil && text != "" && c.Warn != nil {
		c.Warn(wire.WarnUnwritable, text)
	}
}

func (d *diagnosis) explain(result error) error {
	mustFinish := slices.Contains([]process.Purpose{process.Task, process.Load, process.Before}, d.command.Purpose)
	// A process that is killed for lack of memory can leave the exit status at 0, for example inside a pipeline.
	if result == nil && mustFinish && d.report.MemoryKills > 0 {
		return errors.New("it has exited with 0, but one of its processes was killed for lack of memory; " + d.memoryLimit())
	}
	var exit process.ExitError
	if !errors.As(result, &exit) {
		return result
	}
	recent := d.report.RecentlyKilled
	killed := exit.Code == 128+int(syscall.SIGKILL) && exit.Signal == ""
	// The container's process 1 was killed, so its cgroup's count of out-of-memory kills is gone. Use the
	// time of the machine's last such kill instead.
	if killed && !d.report.Final {
		recent = time.Since(d.lastMachineKill) < supervisor.RecentKill
	}
	switch {
	case recent && killed:
		return explained{"it was killed for lack of memory; " + d.memoryLimit(), exit}
	case recent, d.report.MemoryKills > 0 && d.command.Key == "":
		return explained{fmt.Sprintf("%v, after one of its processes was killed for lack of memory; %s", result, d.memoryLimit()), exit}
	case d.unwritableVolume() != "":
		return explained{fmt.Sprintf("%v; %s", result, d.unwritableVolume()), exit}
	}
	return result
}

func (d *diagnosis) memoryLimit() string {
	if limit := d.command.Limits.Memory; limit != "" {
		return "limits.memory is " + string(limit)
	}
	return "it has no limits.memory, so the host's memory or a limit in the keeper's --container-args has run out"
}

// unwritableVolume describes the service's volume that the container has reported as not writable, or returns "" if there is none.
func (d *diagnosis) unwritableVolume() string {
	v, c := d.report.Unwritable, d.command
	for name, at := range c.Service.Volumes {
		if v == nil || path.Clean(at) != v.Path {
			continue
		}
		chown := "sudo chown"
		if d.rootless {
			chown = "podman unshare chown"
		}
		first := uint64(d.user.subordinate)
		return fmt.Sprintf("the volume %s has files that belong to user %d, and the image runs as user %d, who cannot change them; "+
			"build the image with USER %[2]d, or stop the environment and run on the host: %[4]s -hR %d:%d %s",
			name, v.Owner, v.User, chown, first+uint64(v.User), first+uint64(v.Group), c.Folder.Volumes(name))
	}
	return ""
}
