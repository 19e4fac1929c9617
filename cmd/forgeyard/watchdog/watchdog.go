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

// Arm starts a watchdog against a hung shutdown. Once the context `told` is done, the process has the duration `bound` to stop and call Disarm.
// Otherwise the watchdog calls exit with the code ExitStuck. The reason names the stuck component, which is the last one passed to Enter.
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

// Enter records which component is about to start or stop, so that the watchdog can name it if the process hangs.
func (w *Watchdog) Enter(part string) { w.part.Store(&part) }

// Disarm stops the watchdog. It is idempotent.
func (w *Watchdog) Disarm() { w.disarm() }

func (w *Watchdog) reason() string {
	if part := w.part.Load(); part != nil {
		return ErrStuck.Wrap(errors.New(*part), "").Error()
	}
	return ErrStuck.Error()
}

// Exit returns a function for an emergency exit. That function calls "say" to report the reason, waits up to two seconds for
// it, and exits the process. Use it when work cannot be stopped safely in any other way, so that another process can take over.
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
