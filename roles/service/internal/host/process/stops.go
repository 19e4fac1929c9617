// This file reports the processes that did not stop by themselves, and were killed.

package process

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// forcedStopShown is how long the status reports that a process had to be killed. The report is cleared earlier if a later process stops cleanly.
const forcedStopShown = 24 * time.Hour

// forcedStop is a stop that needed SIGKILL.
type forcedStop struct {
	at      time.Time
	warning string
}

// recordStop records whether a process that was told to stop exited by itself or was killed.
func (r *Runner) recordStop(rev model.Revision, c Command, killed bool, result error) {
	text := fmt.Sprintf("was killed, because it still ran %s after the signal to stop; make it handle that signal, or raise drain", c.Grace)
	fatal := []syscall.Signal{syscall.SIGKILL, syscall.SIGSEGV, syscall.SIGABRT, syscall.SIGBUS} // these signals mean a lack of memory or a crash
	if exit, _ := errors.AsType[ExitError](result); !killed && slices.Contains(fatal, syscall.Signal(exit.Code-128)) {
		killed, text = true, fmt.Sprintf("was killed while it stopped: %v", result)
	}
	if killed {
		c.Note(fmt.Sprintf("%s: it %s", c.Purpose, text))
	}
	if c.Purpose != Run {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.kills == nil {
		r.kills = map[string]forcedStop{}
	}
	delete(r.kills, c.Name)
	if killed {
		r.kills[c.Name] = forcedStop{time.Now(), fmt.Sprintf("%s of %s %s", cmp.Or(c.Name, "the process"), rev.Version, text)}
	}
}

// KilledSince returns a warning if a long-running process had to be killed when it was last stopped. It
// ignores stops before t. The warning names only the first such process, and is "" if there is none.
func (r *Runner) KilledSince(t time.Time) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(r.kills)) {
		if stop := r.kills[name]; !stop.at.Before(t) {
			return stop.warning
		}
	}
	return ""
}

// ReportForcedStop adds a warning to the report if a process had to be killed.
func (s *Set) ReportForcedStop(r *wire.Report) {
	if killed := s.cfg.Runner.KilledSince(time.Now().Add(-forcedStopShown)); killed != "" {
		r.Warn(wire.WarnForcedStop, killed)
	}
}
