// Package watchdog forces a process to exit if its shutdown takes too long, even if some part of it ignores deadlines.
package watchdog

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
)

// ExitStuck is the exit status of a process whose shutdown is stuck.
const ExitStuck = 70

// ErrStuck (FY-STOP-001) means that some part of the process did not stop.
var ErrStuck = &cluster.Error{
	Kind: cluster.Internal, Code: "FY-STOP-001", Message: "a part of this process did not stop, so the process exits without waiting for it",
	Hint: "check for a hung file system: that of the artifact store, or the one under the process's own directory",
}

// reportTimeout limits the time for writing the final message, because the output may be blocked.
const reportTimeout = 2 * time.Second

// Watchdog limits the duration of a shutdown.
type Watchdog struct {
	part   atomic.Pointer[string]
	disarm func()
}

// Arm starts a shutdown watchdog. Once the context is done, the process must stop within the given duration. If it does not, the watchdog
// calls exit with ExitStuck, and with a reason that names the component last passed to Enter. Call Disarm when everything has stopped.
func Arm(told context.Context, bound time.Duration, exit func(code int, reason string)) *Watchdog {
	w := &Watchdog{}
	armed, cancel := context.WithCancel(context.WithoutCancel(told))
	forget := context.AfterFunc(told, func() {
		select {
		case <-armed.Done():
		case <-time.After(bound):
			exit(ExitStuck, w.reason())
		}
	})
	w.disarm = func() { forget(); cancel() }
	return w
}

// Enter names the part of the process that starts or stops next.
func (w *Watchdog) Enter(part string) { w.part.Store(&part) }

// Disarm stops the watchdog. It is idempotent.
func (w *Watchdog) Disarm() { w.disarm() }

func (w *Watchdog) reason() string {
	if part := w.part.Load(); part != nil {
		return ErrStuck.Wrap(errors.New(*part), "").Error()
	}
	return ErrStuck.Error()
}

// Exit returns a function that exits the process. That function first runs the given callback, and waits at most
// two seconds for it. Use it when a process cannot stop its work safely, so that another process can take over.
func Exit(say func(code int, reason string)) func(code int, reason string) {
	return func(code int, reason string) {
		said := make(chan struct{})
		go func() {
			defer close(said)
			say(code, reason)
		}()
		select {
		case <-said:
		case <-time.After(reportTimeout):
		}
		os.Exit(code)
	}
}
