// This file reads the supervisor's own process settings, such as its priority, CPU affinity and
// resource limits. Any process of the same user can change them with renice, taskset or prlimit.

package supervisor

import (
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// settings holds the settings of the process and of the thread that starts steps. Steps inherit them.
type settings struct {
	limits   [unix.RLIMIT_RTTIME + 1]unix.Rlimit
	sched    unix.SchedAttr
	cpus     unix.CPUSet
	io       uintptr
	oom      string
	cgroup   string
	complete bool // true if all settings could be read
}

func readSettings() (s settings) {
	for resource := range s.limits {
		if unix.Getrlimit(resource, &s.limits[resource]) != nil {
			return s
		}
	}
	sched, err := unix.SchedGetAttr(0, 0)
	if err != nil || unix.SchedGetaffinity(0, &s.cpus) != nil {
		return s
	}
	const ofProcess = 1 // IOPRIO_WHO_PROCESS
	s.io, _, _ = unix.Syscall(unix.SYS_IOPRIO_GET, ofProcess, 0, 0)
	oom, err := os.ReadFile("/proc/self/oom_score_adj")
	cgroup, _ := os.ReadFile("/proc/self/cgroup") // The error is ignored, because a kernel may have no cgroups.
	s.sched, s.oom, s.cgroup, s.complete = *sched, string(oom), string(cgroup), err == nil
	return s
}

// readable reports whether all of the process's settings could be read. If not, settings.changed cannot detect changes.
func (s settings) readable() bool { return s.complete }

// changed reports whether this process's current settings differ from s, or the scheduling priority of one of its threads has been lowered.
func (s settings) changed() bool {
	if !s.complete {
		return false
	}
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil || s != readSettings() {
		return true
	}
	for _, t := range threads {
		tid, _ := strconv.Atoi(t.Name())
		if a, err := unix.SchedGetAttr(tid, 0); err == nil && (a.Policy != s.sched.Policy || a.Nice > max(0, niceness())) {
			return true
		}
	}
	return false
}
