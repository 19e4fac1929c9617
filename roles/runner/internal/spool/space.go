// This file enforces one disk quota for the buffered logs of all attempts. The logs must not fill the
// disk, because the agent exits if it cannot write its journal there.

package spool

import (
	"fmt"
	"math"
	"sync"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
)

// statfsEvery is how many bytes logs may write between two checks of free disk space.
const statfsEvery = 1 << 20

// Space is the disk quota of an agent's logs. It is safe for concurrent use.
type Space struct {
	dir   string
	limit int64 // the maximum size of all logs
	free  int64 // the disk space, in bytes, that growing logs must leave free
	// keep is the free disk space to reserve for the agent's journal, in bytes. Logs from an earlier agent
	// process are truncated if necessary to free it.
	keep int64

	mu             sync.Mutex
	held           int64 // the current size of all logs
	untilNextCheck int64 // bytes that logs may still use before the next free-space check
}

// NewSpace returns a disk quota of `limit` bytes for the job logs in dir. `diskFree` is the free space below which the agent kills
// jobs that fill the disk. Logs may keep growing until free space is well below that, because dropped output cannot be recovered.
func NewSpace(dir string, limit, diskFree int64) *Space {
	return &Space{dir: dir, limit: limit, free: diskFree / 2, keep: diskFree / 16}
}

// take reserves up to n bytes of the quota. If it grants fewer, it also returns the reason. A full
// disk is reported as temporary, because space may become free again.
func (s *Space) take(n int) (granted int, why string, temporary bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.untilNextCheck -= int64(n); s.untilNextCheck < 0 {
		spare := s.spare(s.free)
		if spare < int64(n) {
			return 0, lowDisk(s.free), true
		}
		s.untilNextCheck = min(statfsEvery, spare) - int64(n)
	}
	granted = n
	if room := s.limit - s.held; room < int64(n) {
		granted, why = int(max(0, room)), s.tooMuch()
	}
	s.held += int64(granted)
	return granted, why, false
}

// add adjusts the recorded usage by n bytes, without checking the quota.
func (s *Space) add(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held += n
}

// excess returns by how many bytes the logs exceed a limit, and a description of that limit.
func (s *Space) excess() (over int64, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	over, lacking := s.held-s.limit, -s.spare(s.keep)
	if over >= lacking {
		return max(0, over), s.tooMuch()
	}
	return max(0, lacking), lowDisk(s.keep)
}

// spare returns the free disk space in bytes, minus the given reserve. If the free space cannot be read, it assumes that there is enough.
func (s *Space) spare(stay int64) int64 {
	free, err := supervisor.DiskFree(s.dir)
	if err != nil {
		return math.MaxInt64
	}
	return free - stay
}

func (s *Space) tooMuch() string {
	return fmt.Sprintf("the logs that the agent holds are limited to %d bytes together", s.limit)
}

func lowDisk(stay int64) string {
	return fmt.Sprintf("fewer than %d bytes are free on the agent's disk", stay)
}
