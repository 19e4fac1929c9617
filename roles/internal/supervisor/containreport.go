// This file lets a container's first process report to the keeper, through a file, the facts that are visible only from
// inside.

package supervisor

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// ReportPath is the path, inside a container, of the file that holds its ContainedReport.
const ReportPath = "/forgeyard/report"

const (
	// ReportInterval is how often the container's report file (ReportPath) is updated. There is no point in reading it more often.
	ReportInterval = 2 * time.Second
	// RecentKill is the time after an out-of-memory kill within which a command's failure is blamed on the kill.
	RecentKill = 10 * time.Second
	// maxReport limits how many bytes are read from a container's report file. The file is untrusted,
	// because any process in the container can write to it.
	maxReport = 4096
)

// ContainedReport is the content of the file at ReportPath.
type ContainedReport struct {
	// MemoryKills is how many of the container's processes the kernel has killed for lack of memory.
	MemoryKills int `json:"memory_kills"`
	// Final is true if the command has exited, and MemoryKills was read after that.
	Final bool `json:"final"`
	// RecentlyKilled is true if the last out-of-memory kill happened shortly (RecentKill) before the command exited.
	RecentlyKilled bool `json:"recently_killed"`
	// Unwritable is the first volume that does not belong to the user who runs the command, or nil.
	Unwritable *UnwritableVolume `json:"unwritable,omitempty"`
	// Unkept is the state of the files in Contained.Unkept.
	Unkept UnkeptState `json:"unkept,omitempty"`
	// Health is the result of Contained.Health.
	Health HealthReport `json:"health,omitzero"`
}

// UnwritableVolume describes a volume that a container's user cannot write to. Its user and group ids are as seen inside the container.
type UnwritableVolume struct {
	Path  string `json:"path"`
	Owner uint32 `json:"owner"`
	User  uint32 `json:"user"`
	Group uint32 `json:"group"`
}

// ReadContainedReport returns the zero value if the file has no report.
func ReadContainedReport(file string) (r ContainedReport) {
	f, err := os.Open(file)
	if err != nil {
		return r
	}
	defer f.Close()
	if json.NewDecoder(io.LimitReader(f, maxReport)).Decode(&r) != nil {
		return ContainedReport{}
	}
	return r
}

// reporter runs inside a container, and keeps that container's ContainedReport up to date.
type reporter struct {
	report   ContainedReport
	earlier  int // the kernel's count of out-of-memory kills at the start; it may be above 0 if the container has no cgroup of its own
	lastKill time.Time

	unkept      []string
	firstSurvey survey
}

func startReporting(volumes []string) *reporter {
	r := new(reporter)
	r.earlier, _ = containerMemoryKills() // The error is ignored here, because reporter.end handles an unavailable count.
	for _, volume := range volumes {
		if owner, found := foreignOwner(volume); found {
			r.report.Unwritable = &UnwritableVolume{Path: volume, Owner: owner, User: uint32(os.Geteuid()), Group: uint32(os.Getegid())}
			r.write()
			break
		}
	}
	return r
}

// update refreshes the count of out-of-memory kills, and reports whether the kernel's count could be read.
func (r *reporter) update() bool {
	count, known := containerMemoryKills()
	if count-r.earlier > r.report.MemoryKills {
		r.report.MemoryKills, r.lastKill = count-r.earlier, time.Now()
		r.write()
	}
	return known
}

func (r *reporter) setHealth(h HealthReport) {
	r.report.Health = h
	r.write()
}

func (r *reporter) end() {
	r.report.Final = r.update()
	r.report.RecentlyKilled = time.Since(r.lastKill) < RecentKill
	r.write()
}

// write saves the report to ReportPath. It does not truncate the file, so that a reader never finds it
// empty. Readers ignore any leftover bytes after the report.
func (r *reporter) write() {
	if f, err := os.OpenFile(ReportPath, os.O_WRONLY, 0); err == nil {
		_ = json.NewEncoder(f).Encode(r.report) // The error is ignored: without a report, the keeper only gives less detail about a failure.
		_ = f.Close()
	}
}

// foreignOwner looks for a path in a volume that this process cannot write because another user owns it, and returns that user. It checks only the
// volume's folder and its first 100 entries. Entries owned by root are ignored, because an image may deliberately put read-only files into a volume.
func foreignOwner(volume string) (owner uint32, found bool) {
	const checkedEntries = 100
	paths := []string{volume}
	if dir, err := os.Open(volume); err == nil {
		names, _ := dir.Readdirnames(checkedEntries) // ignore the error, because Readdirnames returns one for an empty folder
		for _, name := range names {
			paths = append(paths, filepath.Join(volume, name))
		}
		_ = dir.Close()
	}
	for _, path := range paths {
		info, err := os.Lstat(path)
		if err != nil || info.Mode()&os.ModeSymlink != 0 || info.Name() == "lost+found" {
			continue
		}
		owner = info.Sys().(*syscall.Stat_t).Uid
		if int(owner) != os.Geteuid() && (owner != 0 || path == volume) && errors.Is(unix.Access(path, unix.W_OK), unix.EACCES) {
			return owner, true
		}
	}
	return 0, false
}

// containerMemoryKills returns the number of out-of-memory kills in this process's cgroup, under cgroups v2 or v1.
func containerMemoryKills() (count int, known bool) {
	own, _ := os.ReadFile("/proc/self/cgroup") // The error is ignored: without this file, the container's cgroup is assumed to be the root cgroup.
	_, path, _ := strings.Cut("\n"+string(own), "\n0::")
	path, _, _ = strings.Cut(path, "\n")
	if count, known = readMemoryKills(filepath.Join("/sys/fs/cgroup", path, "memory.events")); known {
		return count, true
	}
	return readMemoryKills("/sys/fs/cgroup/memory/memory.oom_control")
}

// MachineMemoryKills returns how many processes of the whole machine the kernel has killed for lack of memory.
func MachineMemoryKills() int {
	count, _ := readMemoryKills("/proc/vmstat") // Linux has had this count since 4.13
	return count
}

func readMemoryKills(file string) (count int, known bool) {
	text, _ := os.ReadFile(file) // a missing file has no count
	for line := range strings.Lines(string(text)) {
		if number, found := strings.CutPrefix(line, "oom_kill "); found {
			count, err := strconv.Atoi(strings.TrimSpace(number))
			return count, err == nil
		}
	}
	return 0, false
}
