// One attempt to get a request answered by a process, and how its outcome is counted.

package proxy

import (
	"fmt"
	"net/http"
	"sync"
	"time"
)

// unanswered is an error before the response's header.
type unanswered struct{ error }

func (u unanswered) Unwrap() error { return u.error }

// attempt is the transport of a single request.
type attempt struct {
	backend *Backend
	answer  *answer
	request *http.Request // as the client has sent it
	began   time.Time

	mu      sync.Mutex
	timer   *time.Timer // nil once the wait for the header is over
	verdict waitVerdict
}

func (a *attempt) RoundTrip(req *http.Request) (*http.Response, error) {
	a.beginWait()
	res, err := a.backend.transport.RoundTrip(req)
	a.endWait(err != nil && req.Context().Err() != nil)
	switch {
	case err != nil:
		a.count(true)
		return nil, unanswered{err}
	case awaitsStatus(res):
		res.Body = &grpcBody{res.Body, res, func(failed bool) {
			a.count(failed)
			a.answer.router.hub.markUsed() // the call may end long after its header was reported
		}}
	default:
		a.count(res.StatusCode >= 500 || isServerFault(res.Header.Get(grpcStatus)))
	}
	// A process that hangs may still answer a balancer's health checks and a crawler's wrong paths.
	if res.StatusCode < http.StatusBadRequest && a.request.RequestURI != a.answer.route.HealthPath {
		a.noteSuccess()
	}
	return res, nil
}

// count leaves out a client that has left early, and a request that was already counted as hanging.
func (a *attempt) count(failed bool) {
	if a.request.Context().Err() == nil && a.verdict != waitHangs {
		a.backend.count(failed)
	}
}

func (a *attempt) noteSuccess() {
	now, p := time.Now(), paceQuick
	if a.waited(now) >= longWait {
		p = paceSlow
	}
	a.backend.lastSuccess.Store(int64(now.Sub(a.backend.started)))
	a.answer.router.endpoints.note(endpointOf(a.request), p, now)
}

// waited returns for how long the process has had the whole request.
func (a *attempt) waited(now time.Time) time.Duration {
	switch u := a.answer.upload; {
	case u == nil:
		return now.Sub(a.began)
	case u.ended.Load():
		return now.Sub(u.endedAt)
	}
	return 0
}

func (a *attempt) beginWait() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.began = time.Now()
	a.timer = time.AfterFunc(hangAfter, a.checkWait)
}

func (a *attempt) checkWait() {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.timer == nil {
		return
	}
	a.judgeWait(false)
	if a.undecided() {
		a.timer.Reset(longWait)
	}
}

func (a *attempt) endWait(abandoned bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.timer.Stop()
	a.timer = nil
	if abandoned && a.undecided() {
		a.judgeWait(true)
	}
	if a.verdict == waitSuspect {
		a.setVerdict(waitIntended)
	}
}

func (a *attempt) undecided() bool { return a.verdict == waitShort || a.verdict == waitSuspect }

func (a *attempt) judgeWait(abandoned bool) {
	now, b, r, e := time.Now(), a.backend, a.answer.router, endpointOf(a.request)
	w := wait{
		lasted: a.waited(now), abandoned: abandoned, pace: r.endpoints.paceOf(e, b.started, now), page: opensPage(a.request),
		stream: announcesWait(a.request), othersAnswered: time.Duration(b.lastSuccess.Load()) > a.began.Sub(b.started),
	}
	verdict := w.verdict()
	if verdict == waitIntended && w.othersAnswered {
		r.endpoints.note(e, paceSlow, now)
	}
	if verdict == waitHangs {
		b.count(true)
		a.answer.countOnce(http.StatusGatewayTimeout)
		r.journal.note(a.answer.route.Version, fmt.Sprintf("no answer to %s %s for %s; the request counts as an error",
			appendSafe(nil, a.request.Method, 32), appendSafe(nil, pathOf(a.request), 2048), w.lasted.Round(time.Second)))
	}
	a.setVerdict(verdict)
}

func (a *attempt) setVerdict(next waitVerdict) {
	switch {
	case next == a.verdict:
	case next == waitSuspect:
		a.backend.addSuspects(1)
	case a.verdict == waitSuspect:
		a.backend.addSuspects(-1)
	}
	a.verdict = next
}
