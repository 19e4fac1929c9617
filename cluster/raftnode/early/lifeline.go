// The lifeline to the leader: while it is held the watch rests, and its end makes the watch look at once.

package early

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/echo"
)

// The pause between two attempts doubles while they fail: a firewall or an older leader may never allow one.
const (
	redialMin = time.Second
	redialMax = 30 * time.Second
)

// holdLifeline keeps a lifeline to a leader until the returned function is called.
func (w *Watch) holdLifeline(to target) (release func()) {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for pause := redialMin; ; pause = min(2*pause, redialMax) {
			if w.holdOnce(ctx, to) {
				pause = redialMin
			}
			select {
			case <-ctx.Done():
				return
			case <-time.After(pause):
			}
		}
	}()
	return func() { cancel(); <-ended }
}

// holdOnce returns when a lifeline has ended, and reports whether there was one.
func (w *Watch) holdOnce(ctx context.Context, to target) bool {
	conn, err := w.out.Lifeline(ctx, to.addr)
	if err == nil {
		err = echo.HoldLifeline(ctx, conn, func(of fsm.IncarnationID) {
			w.mu.Lock()
			w.held = of
			w.mu.Unlock()
			w.log.Info("holding a lifeline to the leader", "leader", to.node, "address", to.addr)
		})
	}
	w.mu.Lock()
	of := w.held
	w.held = fsm.IncarnationID{}
	if err == nil {
		w.eye.Closed, w.eye.ClosedBy = w.now(), of
	}
	w.mu.Unlock()
	if of.IsZero() {
		w.log.Debug("no lifeline to the leader", "leader", to.node, "address", to.addr, "error", err)
		return false
	}
	if ctx.Err() == nil {
		w.log.Info("the lifeline to the leader has ended", "leader", to.node, "closed", err == nil)
	}
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return true
}

// lifeline reports whether one to the leader's process is held, and when it closed; zero if it has not.
func (w *Watch) lifeline(s Standing) (held bool, closed time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.eye.closedFor(s) {
		closed = w.eye.Closed
	}
	return !w.held.IsZero() && w.held == s.Incarnation, closed
}

// hurry judges right after the lifeline has closed, and says when to look again. The other voters learn of the
// death at about the same moment, so a verdict of Minority is worth repeating soon.
func (w *Watch) hurry(ctx context.Context, s Standing, closed time.Time) time.Duration {
	begun := w.now()
	pace := max(hurryPause, begun.Sub(closed)/4) // it slows down, to leave the processor to the election
	w.mu.Lock()
	refused := w.eye.Refused
	w.mu.Unlock()
	if !refused.After(closed) || !refused.After(s.Appended) {
		// The kernel may close the lifeline before the port, and a question in between gets no answer: so it waits briefly.
		w.question(min(echoWait, max(pace, 2*w.roundTrip)))
	}
	if w.judge(ctx) == Campaign { // any other finding is too early to explain a delay
		w.doubt = doubt{s.about(), Campaign}
	}
	return pace - w.now().Sub(begun)
}
