// Package usage measures the CPU and memory of a keeper's commands.
//
// It reads /proc and not the cgroups, because a plain process has no cgroup of its own, and those of a rootless container
// often count nothing.
package usage

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/procfs"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Interval is the time between two measurements.
const Interval = 15 * time.Second

// ticksPerSecond is the unit of the times in /proc on every architecture that Go supports.
const ticksPerSecond = 100

// Command is a tree of processes to measure.
type Command struct {
	Environment, Kind string
	// Root returns the top process of the tree, or 0 if that does not exist yet. It is not called again once it has succeeded.
	Root func() int
	// Supervised says that the top process is the keeper's supervisor, whose own memory does not count.
	Supervised bool
}

// tracked is a command together with its last resource measurement. Only Measure accesses the measurement.
type tracked struct {
	Command
	root     int
	ticks    int64
	measured time.Time // the time of the last measurement; zero before the first one
	began    time.Time
	adopted  bool
}

// Meter measures the commands that are running. Its zero value is ready for use.
type Meter struct {
	mu       sync.Mutex
	commands map[*tracked]struct{}

	measuring sync.Mutex
	shares    shares
}

// Track measures a command's CPU and memory use until the returned function is called. `adopted` is
// true if the command was already running before a keeper upgrade, so that its start time is unknown.
func (m *Meter) Track(c Command, adopted bool) (forget func()) {
	t := &tracked{Command: c, began: time.Now(), adopted: adopted}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.commands == nil {
		m.commands = map[*tracked]struct{}{}
	}
	m.commands[t] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.commands, t)
	}
}

// Measure returns the present memory, and the CPU that each command has used since the last call or since its start.
func (m *Meter) Measure() (model.Usage, error) {
	m.measuring.Lock()
	defer m.measuring.Unlock()
	fs, err := procfs.NewDefaultFS()
	if err != nil {
		return model.Usage{}, err
	}
	memory, err := fs.Meminfo()
	if err != nil {
		return model.Usage{}, err
	}
	if memory.MemTotalBytes == nil || memory.MemAvailableBytes == nil {
		return model.Usage{}, fmt.Errorf("%s/meminfo does not list the available memory", procfs.DefaultMountPoint)
	}
	processes, err := m.measureCommands(fs)
	return model.Usage{MemorySize: int64(*memory.MemTotalBytes), FreeMemory: int64(*memory.MemAvailableBytes), Processes: processes}, err
}

func (m *Meter) measureCommands(fs procfs.FS) ([]model.ProcessUsage, error) {
	m.mu.Lock()
	commands := slices.Collect(maps.Keys(m.commands))
	m.mu.Unlock()
	sums := []model.ProcessUsage{}
	if len(commands) == 0 {
		return sums, nil
	}
	for _, c := range commands {
		if c.root == 0 {
			c.root = c.Root()
		}
	}
	all, err := readTable(fs)
	if err != nil {
		return nil, err
	}
	now := time.Now()
	m.shares.begin()
	for _, c := range commands {
		root, running := all.byID[c.root]
		if !running {
			continue
		}
		i := slices.IndexFunc(sums, func(p model.ProcessUsage) bool { return p.Environment == c.Environment && p.Process == c.Kind })
		if i < 0 {
			i, sums = len(sums), append(sums, model.ProcessUsage{Environment: c.Environment, Process: c.Kind})
		}
		shm := privateShm(c.root)
		sums[i].Memory += shm
		var ticks int64
		for p := range all.tree(root) {
			ticks += p.ticks
			if p.PID != c.root || !c.Supervised {
				sums[i].Memory += m.shares.memory(p, shm > 0)
			}
		}
		sums[i].CPU += c.cores(ticks, now)
	}
	slices.SortFunc(sums, func(a, b model.ProcessUsage) int {
		return cmp.Or(cmp.Compare(b.Memory, a.Memory), cmp.Compare(a.Environment, b.Environment), cmp.Compare(a.Process, b.Process))
	})
	return sums, nil
}

// cores records the command's total CPU time, and returns the average number of cores that it has used since the last measurement.
func (t *tracked) cores(ticks int64, now time.Time) float64 {
	used, since := ticks-t.ticks, t.measured
	if since.IsZero() {
		if since = t.began; t.adopted {
			used = 0
		}
	}
	t.ticks, t.measured = ticks, now
	// Clamp at 0, because the total CPU time falls when a process exits and its parent does not wait for it.
	return float64(max(0, used)) / ticksPerSecond / max(now.Sub(since), time.Second).Seconds()
}
