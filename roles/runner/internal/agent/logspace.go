// Log space: what the spools of all attempts may take of the agent's disk together.
//
// The agent's journal is on that disk too, and an agent that cannot write it ends.

package agent

import (
	"fmt"
	"math"
	"sync"

	"github.com/forgeyard/forgeyard/roles/runner/internal/executor"
)

// spareLogs is how many full logs may wait for a daemon beside those of attempts that run.
const spareLogs = 16

// statfsEvery is how many bytes logs take at most before the disk is asked again what is free.
const statfsEvery = 1 << 20

// logSpace is safe for concurrent use.
type logSpace struct {
	dir   string
	limit int64 // bytes of all logs
	free  int64 // bytes that logs leave free on the disk when they grow
	keep  int64 // bytes that the journal needs: for them an earlier process's logs are cut

	mu      sync.Mutex
	held    int64 // bytes of all logs that are there
	unasked int64 // bytes that may be taken before the disk is asked again
}

// logSpaceOf is the space of an agent's logs by its configuration. Below
// DiskFree the jobs that fill the disk are killed; logs pause when that did not
// help, for they cannot be had again.
func logSpaceOf(cfg AgentConfig) *logSpace {
	return &logSpace{dir: cfg.Dir, limit: cfg.LogSpace, free: cfg.DiskFree / 2, keep: cfg.DiskFree / 16}
}

// take grants up to n bytes more, and says why not all of them. A disk without room
// grants none, and may have room again in a moment: then passes is true.
func (s *logSpace) take(n int) (granted int, why string, passes bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unasked -= int64(n); s.unasked < 0 {
		spare := s.spare(s.free)
		if spare < int64(n) {
			return 0, lowDisk(s.free), true
		}
		s.unasked = min(statfsEvery, spare) - int64(n)
	}
	granted = n
	if room := s.limit - s.held; room < int64(n) {
		granted, why = int(max(0, room)), s.tooMuch()
	}
	s.held += int64(granted)
	return granted, why, false
}

// add counts what is there beyond what was granted, or is there no longer.
func (s *logSpace) add(n int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held += n
}

// excess is how many bytes logs hold beyond their bounds, and beyond which.
func (s *logSpace) excess() (over int64, why string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	over, lacking := s.held-s.limit, -s.spare(s.keep)
	if over >= lacking {
		return max(0, over), s.tooMuch()
	}
	return max(0, lacking), lowDisk(s.keep)
}

// spare is how many bytes more are free on the disk than shall stay; a disk that
// does not tell has enough.
func (s *logSpace) spare(stay int64) int64 {
	free, err := executor.DiskFree(s.dir)
	if err != nil {
		return math.MaxInt64
	}
	return free - stay
}

func (s *logSpace) tooMuch() string {
	return fmt.Sprintf("the logs that the agent holds are limited to %d bytes together", s.limit)
}

func lowDisk(stay int64) string {
	return fmt.Sprintf("fewer than %d bytes are free on the agent's disk", stay)
}
