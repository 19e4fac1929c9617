// This file decides when a connection to a process is used for another request.
//
// Some servers close each connection after one answer without saying so. A POST that is sent on such a connection is lost, since it must not be repeated.
// So until reuse has worked once, only requests that are safe to retry are sent on used connections.

package upstream

import (
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
)

// These states record whether a process's connections can be reused.
const (
	reuseUntried int32 = iota
	reuseWorks
	reuseFails
)

// reusingTransport decides whether a request reuses a pooled connection or opens a new one.
type reusingTransport struct {
	pooled, fresh *http.Transport
	state         atomic.Int32
	gaveUp        func() // called when the transport gives up reusing connections
}

func newReusingTransport(pooled *http.Transport, gaveUp func()) *reusingTransport {
	t := &reusingTransport{pooled: pooled, fresh: pooled.Clone(), gaveUp: gaveUp}
	t.fresh.DisableKeepAlives = true
	return t
}

func (t *reusingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	switch state := t.state.Load(); {
	case state == reuseWorks:
		res, err := t.pooled.RoundTrip(req)
		if err != nil && req.Context().Err() == nil && !neverSent(err) && !timedOut(err) {
			// The service may have closed the pooled connection, or the request may have crashed one of its
			// processes. The two cases look alike, so test again whether the service supports connection reuse.
			t.state.CompareAndSwap(reuseWorks, reuseUntried)
		}
		return res, err
	case state == reuseFails || !isSafe(req):
		return t.fresh.RoundTrip(req)
	}
	// Count the connections that this request uses. If a reused connection fails, http.Transport silently retries on another.
	var connections, reused atomic.Int32
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		connections.Add(1)
		if info.Reused {
			reused.Add(1)
		}
	}}
	res, err := t.pooled.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	switch {
	case err != nil || reused.Load() == 0:
	case connections.Load() == 1:
		t.state.CompareAndSwap(reuseUntried, reuseWorks)
	case t.state.CompareAndSwap(reuseUntried, reuseFails):
		t.pooled.CloseIdleConnections()
		t.gaveUp()
	}
	return res, err
}

// CloseIdleConnections is called when the backend has been drained.
func (t *reusingTransport) CloseIdleConnections() { t.pooled.CloseIdleConnections() }
