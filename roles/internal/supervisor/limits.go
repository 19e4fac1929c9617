// This file lets the supervisor enforce the limits of one attempt.

package supervisor

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"
)

// Limits has the fields of executor.Limits, with the defaults filled in. The zero value limits nothing.
type Limits struct {
	Processes int   `json:"processes"`
	Disk      int64 `json:"disk"`
	DiskFree  int64 `json:"disk_free"`
}

// These constants set how often a job's process count and disk usage are checked. A stable process count is checked less
// often, and so is anything that is slow to measure. That keeps the cost below 5 % of a CPU, and far lower for an idle job.
const (
	countEvery = 50 * time.Millisecond
	countMax   = 400 * time.Millisecond
	freeEvery  = 500 * time.Millisecond
	walkEvery  = time.Second
	walkMax    = time.Minute
	walkIdle   = 10 * time.Minute // the interval between directory walks while usage is far below the limit
	watchShare = 20
)

// watch detects when the process tree exceeds a limit. The supervisor's main loop counts the processes.
// A separate goroutine measures disk usage, because walking the job's directory can be slow.
type watch struct {
	root   string
	limits Limits
	exempt int // the number of processes that do not count against the limit
	count  *time.Timer
	every  time.Duration // the time until the processes are counted again
	last   int           // processes at the last count
	disk   chan string   // receives at most one message, which says that a disk limit was exceeded
	quit   chan struct{} // ends the goroutine
	ended  chan struct{}
}

func newWatch(root string, l Limits) *watch {
	w := &watch{
		root: root, limits: l, count: time.NewTimer(countEvery),
		disk: make(chan string, 1), quit: make(chan struct{}), ended: make(chan struct{}),
	}
	if l == (Limits{}) {
		w.count.Stop()
		close(w.ended)
		return w
	}
	// Measure the free space before the job's first step writes anything. The error is ignored, because the next disk check reports it.
	free, _ := DiskFree(root)
	go w.watchDisk(free)
	return w
}

func (w *watch) stop() {
	w.count.Stop()
	close(w.quit)
	<-w.ended
}

// due returns a channel that fires when it is time to count the job's processes or, while they are being killed, to repeat the kill.
func (w *watch) due() <-chan time.Time { return w.count.C }

// again resets the timer to d. When the timer fires, the supervisor counts the processes again or repeats its kill.
func (w *watch) again(d time.Duration) { w.count.Reset(d) }

// check counts the supervisor's descendant processes. It returns a failure message if there are too many, and otherwise "".
func (w *watch) check() string {
	began := time.Now()
	n := len(descendants(os.Getpid(), w.limits.Processes+w.exempt)) - w.exempt
	w.every = min(2*w.every, countMax)
	if n != w.last {
		w.every, w.last = countEvery, n
	}
	w.count.Reset(max(w.every, watchShare*time.Since(began)))
	if n > w.limits.Processes {
		return fmt.Sprintf("killed: more than %d processes", w.limits.Processes)
	}
	return ""
}

// nearLimit is a threshold in bytes. Once a job is this close to its disk limit, its directory is measured regularly.
const nearLimit = 1 << 30

// watchDisk enforces a job's disk limits. It avoids walking the job's directories, because that disturbs
// any file watchers in the job. Instead it polls the file system's free space. It walks the directories
// only when the drop in free space suggests that the job has used half of its remaining quota.
func (w *watch) watchDisk(before int64) {
	defer close(w.ended)
	tick := time.NewTicker(freeEvery)
	defer tick.Stop()
	var next time.Time
	// `used` is the disk usage measured by the last directory walk. `grown` is how much all processes have
	// written to the file system since that walk.
	var used, grown int64
	walked := time.Now()
	for {
		select {
		case <-w.quit:
			return
		case <-tick.C:
		}
		free, err := DiskFree(w.root)
		if err != nil {
			continue
		}
		grown, before = grown+max(0, before-free), free
		room := w.limits.Disk - used
		due := room < nearLimit && time.Now().After(next) || time.Since(walked) > walkIdle
		if !due && free >= w.limits.DiskFree && grown < max(room/2, w.limits.Disk/watchShare) {
			continue
		}
		walked = time.Now()
		used, err = w.walk()
		grown, next = 0, walked.Add(min(walkMax, max(walkEvery, watchShare*time.Since(walked))))
		if broken := w.enforce(used, free, err); broken != "" {
			w.disk <- broken
			return
		}
	}
}

func (w *watch) enforce(used, free int64, err error) string {
	switch {
	case err != nil:
		return fmt.Sprintf("killed: its working directory cannot be measured: %v", err)
	case used > w.limits.Disk:
		return fmt.Sprintf("killed: more than %d bytes in its working directory", w.limits.Disk)
	case free < w.limits.DiskFree && used >= w.limits.Disk/16:
		return fmt.Sprintf("killed: fewer than %d bytes are free on the agent's disk, and the job uses %d bytes", w.limits.DiskFree, used)
	}
	return ""
}

var errEnough = errors.New("the disk usage already exceeds the limit")

// walk adds up the disk usage below the job's root. It stops early once the limit is exceeded.
func (w *watch) walk() (int64, error) {
	var used int64
	shared := map[uint64]bool{}
	err := filepath.WalkDir(w.root, func(_ string, d fs.DirEntry, err error) error {
		select {
		case <-w.quit:
			return errEnough
		default:
		}
		if gone(err) {
			return nil
		}
		if err != nil {
			return err
		}
		info, err := d.Info()
		if gone(err) {
			return nil
		}
		if err != nil {
			return err
		}
		bytes, inode, other := diskUse(info)
		if other && shared[inode] {
			return nil
		}
		if other {
			shared[inode] = true
		}
		if used += bytes; used > w.limits.Disk {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return used, err
}

// gone reports whether err can be ignored while measuring a running job's directory: the file has disappeared or is
// unreadable. A job cannot hide much data in unreadable directories, because the disk's free space is checked too.
func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)
}
