// This file adopts, lists and kills the process tree below a supervisor on Linux.

package supervisor

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// becomeSubreaper makes this process adopt its orphaned descendants, and keeps its children from inheriting its file descriptors.
func becomeSubreaper() error {
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return fmt.Errorf("supervisor: become the subreaper for orphaned processes: %w", err)
	}
	if _, err := os.Stat(childrenFile(os.Getpid(), os.Getpid())); err != nil {
		return fmt.Errorf("supervisor: the kernel does not list children (CONFIG_PROC_CHILDREN): %w", err)
	}
	// Mark every descriptor above stderr as close-on-exec, so that steps inherit none of them. That
	// includes descriptors that the agent itself inherited.
	if err := unix.CloseRange(3, math.MaxUint32, unix.CLOSE_RANGE_CLOEXEC); err != nil {
		return fmt.Errorf("supervisor: hide file descriptors from steps: %w", err)
	}
	// Steps run as the same user as the supervisor. Making it non-dumpable keeps them from tracing it, and from reading its memory and its open files.
	if err := unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0); err != nil {
		return fmt.Errorf("supervisor: forbid tracing: %w", err)
	}
	raisePriority()
	// Disable core dumps: nobody reads them, and they can be as large as the job's memory.
	return unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{})
}

// niceness returns the nice value with which this process started.
var niceness = sync.OnceValue(func() int32 {
	n, _ := unix.Getpriority(unix.PRIO_PROCESS, 0) // It cannot fail for the calling process.
	return 20 - int32(n)                           // The system call returns 20 minus the nice value.
})

// highestPriority is the highest non-realtime priority. Children do not inherit it.
var highestPriority = unix.SchedAttr{Policy: unix.SCHED_NORMAL, Flags: unix.SCHED_FLAG_RESET_ON_FORK, Nice: -20}

// raisePriority gives this process's threads the highest non-realtime priority, so that a fork bomb
// cannot starve its supervisor. Without the privilege, only the kernel's per-session fair share (where
// enabled) protects it.
func raisePriority() {
	_ = niceness()
	threads, _ := os.ReadDir("/proc/self/task") // The error is ignored, because this folder always exists.
	for _, t := range threads {
		tid, _ := strconv.Atoi(t.Name())
		_ = unix.SchedSetAttr(tid, &highestPriority, 0)
	}
}

// fork calls start() at the process's original scheduling priority, so that the child does not inherit
// the supervisor's raised priority. The caller must have locked its OS thread.
func fork(start func() (pid int, err error)) (pid int, err error) {
	if unix.SchedSetAttr(0, &unix.SchedAttr{Policy: unix.SCHED_NORMAL, Nice: niceness()}, 0) == nil {
		defer func() { _ = unix.SchedSetAttr(0, &highestPriority, 0) }()
	}
	return start()
}

// yieldToOthers gives the children of the calling thread a low priority for the processor and the disks, and makes them the kernel's
// first choice when memory runs out. The priorities are not the lowest, under which a child could hold a lock of the file system for long.
func yieldToOthers() {
	const nice, ofThread, lastBestEffort = 10, 1, 2<<13 | 7 // IOPRIO_WHO_PROCESS, and IOPRIO_CLASS_BE with its level 7
	// The errors are ignored, because a sandbox may forbid these changes, and the command works without them.
	_ = unix.Setpriority(unix.PRIO_PROCESS, 0, nice)
	_, _, _ = unix.Syscall(unix.SYS_IOPRIO_SET, ofThread, 0, lastBestEffort)
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
}

// stepAttributes returns the process attributes of a job step. The step gets its own session and process group,
// which detaches it from the terminal and gives it a separate CPU share. It receives SIGKILL if the supervisor dies.
func stepAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
}

// untilMono returns the time left until `at`, which is a CLOCK_MONOTONIC reading in nanoseconds.
func untilMono(at int64) time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		return 0 // This cannot happen. Treating the deadline as passed is safe.
	}
	return time.Duration(at - ts.Nano())
}

// DeadlineIn returns the Deadline of a task that may run for d from now.
func DeadlineIn(d time.Duration) int64 { return int64(d - untilMono(0)) }

// stopRounds limits the scans of the process tree in one call of killTree. Several scans are needed, because
// a process can fork just before it is suspended. The caller repeats killTree until no process is left.
const stopRounds = 16

// killTree kills every descendant. It suspends all of them before it kills any, because a tree could otherwise fork faster than it is killed.
// If spareShared is true, it spares the helpers that Podman shares between containers.
func killTree(spareShared bool) {
	stopped := map[int]bool{}
	for range stopRounds {
		fresh := 0
		for pid := range descendants(os.Getpid(), math.MaxInt) {
			if !stopped[pid] && (!spareShared || !isSharedHelper(pid)) {
				stopped[pid] = true
				fresh++
				signalIn(stopped, pid, unix.SIGSTOP)
			}
		}
		if fresh == 0 {
			break
		}
	}
	for pid := range stopped {
		signalIn(stopped, pid, unix.SIGKILL)
	}
}

// terminateTree sends one SIGTERM to every descendant, followed by SIGCONT so that stopped processes can handle it. The parameter
// group is the current step's process group. That group is signalled in a single call, so that a concurrent fork cannot escape. Other
// processes are signalled parents first. Otherwise a parent could see its child die, and exit before running its own SIGTERM handler.
func terminateTree(group int) {
	tree, parentsFirst := walkTree(os.Getpid(), math.MaxInt)
	for _, sig := range []unix.Signal{unix.SIGTERM, unix.SIGCONT} {
		_ = unix.Kill(-group, sig)
		for _, pid := range parentsFirst {
			if in, err := unix.Getpgid(pid); err == nil && in != group {
				signalIn(tree, pid, sig)
			}
		}
	}
}

// signalIn signals a process if it is still a descendant. The pid may have been reused since the
// processes were listed, so signalIn first opens a pidfd, and then checks the parent again.
func signalIn(tree map[int]bool, pid int, sig unix.Signal) {
	fd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return // the process has exited
	}
	defer unix.Close(fd)
	if parent := parentOf(pid); parent == os.Getpid() || tree[parent] {
		_ = unix.PidfdSendSignal(fd, sig, nil, 0)
	}
}

func parentOf(pid int) int {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return 0
	}
	// The process's name, in parentheses, may contain any character, so parse only the fields after the last parenthesis.
	s := string(b)
	fields := strings.Fields(s[strings.LastIndexByte(s, ')')+1:])
	if len(fields) < 2 {
		return 0
	}
	ppid, _ := strconv.Atoi(fields[1])
	return ppid
}

// descendants returns the ids of all descendants of the process root, including zombies. It may stop early once it has found more than `most`.
func descendants(root, most int) map[int]bool {
	found, _ := walkTree(root, most)
	return found
}

// walkTree returns the same processes as descendants, and also lists them with every parent before its children.
func walkTree(root, most int) (found map[int]bool, parentsFirst []int) {
	found = map[int]bool{}
	queue := []int{root}
	for len(queue) > 0 && len(found) <= most {
		pid := queue[len(queue)-1]
		queue = queue[:len(queue)-1]
		tasks, err := os.ReadDir("/proc/" + strconv.Itoa(pid) + "/task")
		if err != nil {
			continue // the process has exited
		}
		for _, t := range tasks {
			tid, _ := strconv.Atoi(t.Name())
			b, err := os.ReadFile(childrenFile(pid, tid))
			if err != nil {
				continue
			}
			for _, f := range strings.Fields(string(b)) {
				if child, err := strconv.Atoi(f); err == nil && !found[child] {
					found[child] = true
					parentsFirst = append(parentsFirst, child)
					queue = append(queue, child)
				}
			}
		}
	}
	return found, parentsFirst
}

func childrenFile(pid, tid int) string {
	return "/proc/" + strconv.Itoa(pid) + "/task/" + strconv.Itoa(tid) + "/children"
}

// These constants control the search for processes that a killed supervisor left behind.
const (
	lookAgain   = time.Millisecond
	quietLooks  = 2           // quietLooks is how many scans in a row must find no leftover process. A single scan can miss a process that forks.
	execTimeout = time.Second // A process's environment reads as empty during execve. execTimeout is how long to wait for it to appear.
)

// KillByLease kills the processes whose initial environment variables contain one of the lease ids, and waits for them to exit. Nothing
// else identifies the processes of a supervisor that was killed. It repeats until it finds none, or until the given timeout has passed.
func KillByLease(leases []string, bound time.Duration) error {
	marks := make([]string, len(leases))
	for i, lease := range leases {
		marks[i] = "FORGEYARD_LEASE=" + lease
	}
	return KillMarked(marks, bound)
}

// KillMarked kills the processes whose initial environment contains one of the given NAME=VALUE
// entries. It repeats until it finds none, or until the timeout has passed.
func KillMarked(marks []string, bound time.Duration) error {
	quiet := 0
	for began := time.Now(); time.Since(began) < bound; {
		found, unclear, err := killOnce(marks, bound)
		switch {
		case err != nil:
			return err
		case found:
			quiet = 0
			continue
		case unclear && time.Since(began) < execTimeout:
			quiet = 0
		default:
			quiet++
		}
		if quiet == quietLooks {
			return nil
		}
		time.Sleep(lookAgain)
	}
	return errors.New("leftover processes could not be killed")
}

// killOnce scans all processes once, and kills those that have one of the given NAME=VALUE environment
// variables. The second result is true if it could not yet tell whether some process matches.
func killOnce(marks []string, bound time.Duration) (found, unclear bool, err error) {
	procs, err := os.ReadDir("/proc")
	if err != nil {
		return false, false, err
	}
	var killed []int // the pidfds of the killed processes
	for _, p := range procs {
		pid, err := strconv.Atoi(p.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		switch has, starting := hasMark(pid, marks); {
		case starting:
			unclear = true
			continue
		case !has, isSharedHelper(pid):
			continue
		}
		fd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue
		}
		if has, _ := hasMark(pid, marks); !has { // check again, because the pid may have been reused
			unclear = true
			_ = unix.Close(fd)
			continue
		}
		found = true
		_ = unix.PidfdSendSignal(fd, unix.SIGKILL, nil, 0)
		killed = append(killed, fd)
	}
	// Wait for the processes only after all of them were signalled. Scanning /proc again could not replace
	// this wait, because a dying process no longer shows its environment variables.
	for _, fd := range killed {
		awaitEnd(fd, bound)
		_ = unix.Close(fd)
	}
	return found, unclear, nil
}

// awaitEnd waits until the process that a pidfd refers to has exited, or until the timeout expires.
func awaitEnd(fd int, bound time.Duration) {
	for until := time.Now().Add(bound); ; {
		left := time.Until(until)
		if left <= 0 {
			return
		}
		_, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, int(left.Milliseconds())+1)
		if !errors.Is(err, unix.EINTR) {
			return
		}
	}
}

// hasMark reports whether a process's environment variables include one of the NAME=VALUE entries in marks. The variables
// read as empty while the process is in execve. In that case `starting` is true, and the caller must try again later.
func hasMark(pid int, marks []string) (has, starting bool) {
	dir := "/proc/" + strconv.Itoa(pid)
	b, err := os.ReadFile(dir + "/environ")
	if err != nil {
		return false, false
	}
	if len(b) == 0 {
		_, err := os.Readlink(dir + "/exe") // Kernel threads and exited processes have no executable.
		return false, err == nil
	}
	for variable := range strings.SplitSeq(string(b), "\x00") {
		if slices.Contains(marks, variable) {
			return true, false
		}
	}
	return false, false
}

// diskUse returns the space that a file occupies, its inode, and whether it may have other hard links.
func diskUse(info os.FileInfo) (bytes int64, inode uint64, shared bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return info.Size(), 0, false
	}
	return st.Blocks * 512, st.Ino, st.Nlink > 1 && !info.IsDir()
}

// DiskFree is how many bytes are free for this user where dir is.
func DiskFree(dir string) (int64, error) {
	var fs unix.Statfs_t
	if err := unix.Statfs(dir, &fs); err != nil {
		return 0, err
	}
	return int64(fs.Bavail) * fs.Bsize, nil
}
