// Package s3http has the parts of the S3 store that know nothing of blobs: its HTTP transport, and requests for plain
// objects.
package s3http

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/lookup"
)

// The limits of one request to an S3 store. A transfer may take any time as long as bytes move.
const (
	dialTimeout = 3 * time.Second
	// AnswerTimeout limits the wait for the response header after a request is sent. It is short enough
	// for all retries to finish within a client's 30 s timeout.
	AnswerTimeout = 8 * time.Second
	stallTimeout  = 20 * time.Second // how long a transfer may go without moving a byte
	idleTimeout   = 30 * time.Second // how long an unused connection stays open
	pieceSize     = 64 << 10         // the number of bytes that are written under one deadline
	maxIdle       = 128              // the maximum number of idle connections, enough for the concurrent requests of a log and an upload

	maxThrottlePause = 5 * time.Second
	logFailuresEvery = 10 * time.Second
)

// NewTransport returns a transport that gives up on a silent server. If the parameter "trust" is nil, it trusts the system's certificate authorities.
func NewTransport(trust *tls.Config) *http.Transport {
	dialer, names := &net.Dialer{Timeout: dialTimeout, Control: limitUnsent}, &lookup.Cache{}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			c, err := names.Dial(ctx, addr, func(ctx context.Context, ip string) (net.Conn, error) { return dialer.DialContext(ctx, network, ip) })
			if err != nil {
				return nil, err
			}
			return &movingConn{c}, nil
		},
		TLSClientConfig: trust, TLSHandshakeTimeout: dialTimeout, ResponseHeaderTimeout: AnswerTimeout,
		MaxIdleConnsPerHost: maxIdle, IdleConnTimeout: idleTimeout, DisableCompression: true,
	}
}

// movingConn is a connection that fails when no byte is transferred for stallTimeout, so that a silent server cannot
// block its caller.
type movingConn struct{ net.Conn }

func (c *movingConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(stallTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// Write extends the read deadline too, because net/http is already waiting for the response while it sends the request.
func (c *movingConn) Write(p []byte) (written int, err error) {
	for piece := range slices.Chunk(p, pieceSize) {
		if err := c.SetDeadline(time.Now().Add(stallTimeout)); err != nil {
			return written, err
		}
		n, err := c.Conn.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Observer is a round tripper that reads the server's clock, slows down after a 429, and reports failures.
type Observer struct {
	Next   http.RoundTripper
	Logger *slog.Logger
	Failed func() // Failed is called when a request fails. It may be nil.

	mu     sync.Mutex
	wrote  time.Time // when a write last succeeded; zero if one has failed since
	logged time.Time
}

// RoundTrip implements http.RoundTripper.
func (o *Observer) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := o.Next.RoundTrip(r)
	if err != nil {
		if !errors.Is(r.Context().Err(), context.Canceled) {
			o.reportFailure(r, err.Error())
		}
		return nil, err
	}
	if clock, ok := r.Context().Value(serverClockKey{}).(*ServerClock); ok {
		clock.read(resp)
	}
	switch status := resp.StatusCode; {
	case status < 300 && r.Method == http.MethodPut:
		o.mu.Lock()
		defer o.mu.Unlock()
		o.wrote = time.Now()
	case status < 300, status == http.StatusNotFound, status == http.StatusPreconditionFailed, status == http.StatusConflict:
	// This is not a failure: the server does not support conditional writes, and the caller retries without the condition.
	case status == http.StatusNotImplemented && r.Header.Get("If-None-Match") != "":
	case status == http.StatusTooManyRequests:
		// Pause after a 429 response. Some S3 vendors allow only one write a second to each key, and the
		// client library would otherwise use up all its retries within that second.
		seconds, _ := strconv.Atoi(resp.Header.Get("Retry-After")) // If Retry-After holds no number, the pause is one second.
		// Ignore a cancellation here, because the client library checks the context itself.
		_ = backoff.Sleep(r.Context(), min(time.Duration(max(seconds, 1))*time.Second, maxThrottlePause))
	default:
		o.reportFailure(r, resp.Status)
	}
	return resp, nil
}

func (o *Observer) reportFailure(r *http.Request, cause string) {
	o.mu.Lock()
	if r.Method == http.MethodPut {
		o.wrote = time.Time{}
	}
	due := time.Since(o.logged) >= logFailuresEvery
	if due {
		o.logged = time.Now()
	}
	o.mu.Unlock()
	if due {
		o.Logger.Warn("a request to the artifact store has failed", "method", r.Method, "path", r.URL.Path, "error", cause)
	}
	if o.Failed != nil {
		o.Failed()
	}
}

// WroteWithin reports whether the last write has succeeded, and is more recent than d.
func (o *Observer) WroteWithin(d time.Duration) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return time.Since(o.wrote) < d
}

// ServerClock records the Date header of the last response to any request that was made with its context.
type ServerClock struct{ date atomic.Pointer[time.Time] }

type serverClockKey struct{}

// WithServerClock returns a derived context and a ServerClock. Requests that use the context record the server's time in that clock.
func WithServerClock(ctx context.Context) (context.Context, *ServerClock) {
	clock := &ServerClock{}
	return context.WithValue(ctx, serverClockKey{}, clock), clock
}

func (c *ServerClock) read(resp *http.Response) {
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		c.date.Store(&date)
	}
}

// ErrNoDate means that no answer has had a Date header.
var ErrNoDate = errors.New("the artifact store's answers have no Date header, so the age of its files is unknown")

// Now returns the server's time from the Date header of the last response, or ErrNoDate.
func (c *ServerClock) Now() (time.Time, error) {
	if date := c.date.Load(); date != nil {
		return *date, nil
	}
	return time.Time{}, ErrNoDate
}
