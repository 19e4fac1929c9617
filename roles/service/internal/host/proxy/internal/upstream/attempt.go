// This file makes one attempt to get a request answered by a process, and counts its outcome.

package upstream

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
)

// unanswered wraps an error that occurred before the response's header arrived.
type unanswered struct{ error }

func (u unanswered) Unwrap() error { return u.error }

// attempt is one attempt to forward a request to a process. It acts as the http.RoundTripper for that request.
type attempt struct {
	backend   *backend
	endpoints *endpoints
	exchange  *exchange.Exchange
	request   *http.Request // the request as the client sent it
	began     time.Time
	err       error // why the process gave no answer

	mu      sync.Mutex
	timer   *time.Timer // nil once the wait for the header is over
	verdict waitVerdict
}

// run forwards the request to the backend, and then decrements the backend's count of open requests.
// If it returns an error, nothing has been written to the client.
func (a *attempt) run() error {
	defer a.backend.leave()
	proxy := a.backend.proxy
	proxy.Transport, proxy.ErrorHandler = a, a.handleError
	proxy.ServeHTTP(a.exchange, a.request)
	return a.err
}

func (a *attempt) handleError(w http.ResponseWriter, _ *http.Request, err error) {
	if errors.As(err, new(unanswered)) {
		a.err = err
		return
	}
	a.exchange.Note("answered 502 to a protocol upgrade request: " + err.Error())
	w.WriteHeader(http.StatusBadGateway)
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
			// Wake the reader of the request counts again. A gRPC call's status arrives at the end of the body,
			// possibly long after the response header.
			a.exchange.Journal.Signal()
		}}
	default:
		a.count(res.StatusCode >= 500 || isServerFault(res.Header.Get(grpcStatus)))
	}
	// Only a successful response to a real request shows that the process works.
	// A process that hangs may still answer health checks, and requests for unknown paths.
	if res.StatusCode < http.StatusBadRequest && a.request.RequestURI != a.exchange.Route.HealthPath {
		a.noteSuccess()
	}
	return res, nil
}

// count records the request's outcome. It skips a request whose client disconnected early, or that was already counted as hanging.
func (a *attempt) count(failed bool) {
	if a.request.Context().Err() == nil && a.verdict != waitHangs {
		a.backend.count(failed)
	}
}

func (a *attempt) noteSuccess() {
	now, p := time.Now(), paceQuick
	if a.exchange.Waited(a.began, now) >= longWait {
		p = paceSlow
	}
	a.backend.lastSuccess.Store(int64(now.Sub(a.backend.started)))
	a.endpoints.note(endpointOf(a.request), p, now)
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
	now, b, e := time.Now(), a.backend, endpointOf(a.request)
	w := wait{
		lasted: a.exchange.Waited(a.began, now), abandoned: abandoned, pace: a.endpoints.paceOf(e, b.started, now), page: opensPage(a.request),
		stream: announcesWait(a.request), othersAnswered: time.Duration(b.lastSuccess.Load()) > a.began.Sub(b.started),
	}
	verdict := w.verdict()
	if verdict == waitIntended && w.othersAnswered {
		a.endpoints.note(e, paceSlow, now)
	}
	if verdict == waitHangs {
		b.count(true)
		a.exchange.CountOnce(http.StatusGatewayTimeout)
		a.exchange.Note(fmt.Sprintf("no answer to %s for %s; the request counts as an error", journal.Describe(a.request), w.lasted.Round(time.Second)))
	}
	a.setVerdict(verdict)
}

func (a *attempt) setVerdict(next waitVerdict) {
	switch {
	case next == a.verdict:
	case next == waitSuspect:
		a.backend.suspects.Add(1)
	case a.verdict == waitSuspect:
		a.backend.suspects.Add(-1)
	}
	a.verdict = next
	a.exchange.Journal.Signal()
}
