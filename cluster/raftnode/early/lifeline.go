// This file maintains the lifeline, an idle TCP connection from a follower to the leader. While the lifeline
// is open, Watch seldom checks whether the leader is alive. When the lifeline closes, Watch checks at once.

package early

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/echo"
)

// These are the bounds of the backoff between attempts to open a TCP connection to the leader. The
// attempts may fail forever, if a firewall blocks them or the leader runs an older Forgeyard version.
const (
	redialMin = time.Second
	redialMax = 30 * time.Second
)

// holdLifeline keeps an idle TCP connection to the leader open, to detect its death, until the returned function is called.
func (w *Watch) holdLifeline(to target) (release func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		pause := backoff.Pause{First: redialMin, Limit: redialMax}
		for {
			if w.holdOnce(ctx, to) {
				pause.Reset()
			}
			if pause.Sleep(ctx) != nil {
				return
			}
		}
	}()
	return func() { cancel(); <-ended }
}

// holdOnce opens one TCP connection to the leader and blocks until it closes. It reports whether the connection was established.
func (w *Watch) holdOnce(ctx context.Context, to target) bool {
	conn, err := w.out.Lifeline(ctx, to.addr)
	if err == nil {
		err = echo.HoldLifeline(ctx, conn, func(of fsm.IncarnationID) {
			w.mu.Lock()
			w.held = of
			w.mu.Unlock()
			w.log.Info("opened a TCP connection to detect the leader's death", "leader", to.node, "address", to.addr)
		})
	}
	w.mu.Lock()
	of := w.held
	w.held = fsm.IncarnationID{}
	if err == nil {
		w.sight.Closed, w.sight.ClosedBy = w.now(), of
	}
	w.mu.Unlock()
	if of.IsZero() {
		w.log.Debug("cannot open a TCP connection to detect the leader's death", "leader", to.node, "address", to.addr, "error", err)
		return false
	}
	if ctx.Err() == nil {
		w.log.Info("the TCP connection that detects the leader's death has closed", "leader", to.node, "closed", err == nil)
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return true
}

// lifeline reports whether the idle TCP connection to the leader's process is open. It
// also returns when the connection closed, or zero if it has not.
func (w *Watch) lifeline(s Standing) (held bool, closed time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.sight.closedFor(s) {
		closed = w.sight.Closed
	}
	return !w.held.IsZero() && w.held == s.Incarnation, closed
}

// hurry checks whether the leader has died, right after its TCP connection has closed. It returns the delay until the next
// check. The delay is short if too few voters agree so far, because the rest will notice a dead leader within moments.
func (w *Watch) hurry(ctx context.Context, s Standing, closed time.Time) time.Duration {
	begun := w.now()
	pace := max(hurryPause, begun.Sub(closed)/4) // Back off, to leave the CPU to the election.
	w.mu.Lock()
	refused := w.sight.Refused
	w.mu.Unlock()
	if !refused.After(closed) || !refused.After(s.Appended) {
		// Use a short timeout, because this probe may get no answer. When the leader dies, its kernel may close
		// the TCP connection before the UDP port. A probe that arrives in between is neither answered nor refused.
		w.probePort(min(echoWait, max(pace, 2*w.roundTrip)))
	}
	// Record only a decision to campaign. A decision not to campaign may still change, so its reason must not be logged yet.
	if w.judge(ctx) == Campaign {
		w.doubt = doubt{s.about(), Campaign}
	}
	return pace - w.now().Sub(begun)
}
