// This file limits the size of request bodies, and sets the deadlines of uploads and streams.

package server

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// errBusy means that the daemon has reached its limit of concurrent uploads or streams.
var errBusy = &access.Fault{
	Status: http.StatusServiceUnavailable, Code: "FY-API-013", Message: "this daemon is already serving too many requests of this kind",
	Hint: "try again, or ask another daemon",
}

// limit returns a handler that limits the size of the request body and checks its content type, before next reads it.
func (s *Server) limit(route access.Route, web bool, next http.Handler) http.Handler {
	most := max(s.cfg.MaxBody, route.LargeBody)
	if route.Upload > 0 {
		most = route.Upload
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if web && !route.Form {
			if err := checkType(r, route.Upload > 0); err != nil {
				access.WriteError(w, err)
				return
			}
		}
		access.LimitBody(w, r, most)
		next.ServeHTTP(w, r)
	})
}

// flow gives uploads and streams their own, longer deadlines. It runs after authentication, so an unauthenticated client
// cannot hold a connection beyond the ordinary deadlines.
func (s *Server) flow(route access.Route) http.Handler {
	switch {
	case route.Stream:
		return admit(s.streams, s.stream(route.Handler))
	case route.Upload > 0:
		large, small := admit(s.uploads, upload(route.Handler)), admit(s.small, upload(route.Handler))
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if route.Unparsed && r.ContentLength >= 0 && r.ContentLength < smallUpload {
				small.ServeHTTP(w, r)
			} else {
				large.ServeHTTP(w, r)
			}
		})
	}
	return route.Handler
}

// admit limits concurrent requests with a semaphore. A slot may be held for a long time, so excess
// requests are rejected rather than queued. The client then retries here or at another daemon.
func admit(places chan struct{}, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case places <- struct{}{}:
			defer func() { <-places }()
			next.ServeHTTP(w, r)
		default:
			access.WriteError(w, errBusy.Because("this daemon is already serving %d requests of this kind", cap(places)))
		}
	})
}

// stream lets a response continue until the client disconnects or the server stops. It clears the read deadline,
// because net/http would cancel the request's context when that expires.
func (s *Server) stream(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		out := &streamWriter{ResponseWriter: w, control: http.NewResponseController(w), stopping: s.stopping, events: s.metrics.streams}
		defer out.leave()
		if err := errors.Join(out.control.SetReadDeadline(time.Time{}), out.setDeadline(time.Time{})); err != nil {
			access.WriteError(w, err)
			return
		}
		w.Header().Set("X-Accel-Buffering", "no") // Turn off nginx's buffering, which would hold lines back until its buffer is full.
		ended := make(chan struct{})
		stop := context.AfterFunc(s.stopping, func() {
			defer close(ended)
			cancel()
			_ = out.extend() // This unblocks a write to a stalled client. An error means that the connection is gone.
		})
		defer func() {
			if !stop() {
				<-ended // The callback must not touch the response after this handler returns.
			}
		}()
		next.ServeHTTP(out, r.WithContext(ctx))
		_ = out.extend() // Extend the deadline for the bytes that net/http flushes after the handler.
	})
}

// streamWriter gives each write its own deadline. If the response is an event stream, it also counts the client in a gauge.
type streamWriter struct {
	http.ResponseWriter
	control  *http.ResponseController
	stopping context.Context
	events   prometheus.Gauge
	begun    bool
	counted  bool

	deadlineMu sync.Mutex // keeps a write from overriding the short deadline that is set when the server stops
}

func (w *streamWriter) begin() {
	if w.begun {
		return
	}
	w.begun = true
	if w.counted = strings.HasPrefix(w.Header().Get("Content-Type"), "text/event-stream"); w.counted {
		w.events.Inc()
	}
}

func (w *streamWriter) leave() {
	if w.counted {
		w.events.Dec()
	}
}

// WriteHeader begins the response.
func (w *streamWriter) WriteHeader(status int) {
	w.begin()
	w.ResponseWriter.WriteHeader(status)
}

func (w *streamWriter) extend() error { return w.setDeadline(time.Now().Add(StreamTimeout)) }

// clearDeadline removes the write deadline after each write, because under HTTP/2 an expired deadline ends the request even while nothing is being written.
func (w *streamWriter) clearDeadline() {
	_ = w.setDeadline(time.Time{}) // The error is ignored, because the next write reports a closed connection.
}

// setDeadline sets the write deadline. If the server is stopping, it uses the short deadline for a final write instead.
func (w *streamWriter) setDeadline(at time.Time) error {
	w.deadlineMu.Lock()
	defer w.deadlineMu.Unlock()
	if w.stopping.Err() != nil {
		at = time.Now().Add(StreamEnd)
	}
	return w.control.SetWriteDeadline(at)
}

func (w *streamWriter) Write(b []byte) (int, error) {
	w.begin()
	if err := w.extend(); err != nil {
		return 0, err
	}
	defer w.clearDeadline()
	return w.ResponseWriter.Write(b)
}

// FlushError sends buffered data to the client. http.ResponseController calls it.
func (w *streamWriter) FlushError() error {
	w.begin()
	if err := w.extend(); err != nil {
		return err
	}
	defer w.clearDeadline()
	return w.control.Flush()
}

// Unwrap returns the underlying writer, for http.ResponseController.
func (w *streamWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// upload lets a request body take any amount of time, as long as bytes keep arriving.
func upload(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body := &uploadBody{ReadCloser: r.Body, control: http.NewResponseController(w)}
		if err := body.extend(ReadTimeout); err != nil {
			access.WriteError(w, err)
			return
		}
		r.Body = body
		next.ServeHTTP(w, r)
	})
}

// uploadBody wraps a request body, and extends the connection's deadlines as long as data keeps arriving.
type uploadBody struct {
	io.ReadCloser
	control *http.ResponseController
	had     int64 // bytes read
}

// extend moves an upload's read deadline to d from now. It sets the write deadline later than that, by WriteTimeout
// plus the time needed to store the bytes read so far. At the end of the body, pass 0 to clear the read deadline.
func (b *uploadBody) extend(d time.Duration) error {
	read, now := time.Time{}, time.Now()
	if d > 0 {
		read = now.Add(d)
	}
	return errors.Join(b.control.SetReadDeadline(read), b.control.SetWriteDeadline(now.Add(d+WriteTimeout+access.StoreTime(b.had))))
}

func (b *uploadBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.had += int64(n)
	next := ReadTimeout
	if err != nil {
		next = 0
	}
	if late := b.extend(next); late != nil && err == nil {
		err = late
	}
	return n, err
}
