// This file reads streamed responses, which can be resumed at another daemon after an interruption.

package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These constants limit the backoff between attempts to resume a stream, once every endpoint has failed.
const (
	minPause = 50 * time.Millisecond
	maxPause = 2 * time.Second
)

// codeCorrupt duplicates the code of artifact.ErrCorrupt, because importing that package would link PostgreSQL's driver.
const codeCorrupt = "FY-CAS-002"

// maxRestarts limits how often a download starts over. It is high enough to survive a restart of every daemon.
const maxRestarts = 10

// Stream is a response that is resumed over a new connection whenever it is interrupted.
type Stream struct {
	// Request returns the HTTP request's path, query and headers. It is called for each new connection, so it can resume where the last one stopped.
	Request func() (path string, query url.Values, header http.Header)
	// Read consumes the response of one connection, and returns nil when the stream is complete. To resume the stream at
	// the next daemon, it returns the io.Reader's error, or an error created by Broken. Any other error aborts the stream.
	Read func(*http.Response, io.Reader) error
	// Quiet is how long a connection may be silent before the daemon is assumed to hang, and the next endpoint is
	// tried.
	Quiet time.Duration
	// Patience is how long the stream is retried while no daemon can serve it.
	Patience time.Duration
	// Restarts is set if the stream cannot be resumed, and starts from the beginning after each reconnect.
	// Such a stream fails after maxRestarts interruptions, even if each attempt delivered some data.
	Restarts bool
}

// brokenError is an answer that ended too early.
type brokenError struct{ err error }

func (e *brokenError) Error() string { return e.err.Error() }
func (e *brokenError) Unwrap() error { return e.err }

// Broken returns an error that marks a response as interrupted, so that the stream resumes at the next endpoint.
func Broken(format string, args ...any) error { return &brokenError{fmt.Errorf(format, args...)} }

// Follow reads a stream until it is complete or ctx is done. It switches to the next daemon if the
// current one is unreachable, drops the connection, stops sending, or is temporarily unable to serve.
func (c *Client) Follow(ctx context.Context, s Stream) error {
	served, pause := time.Now(), backoff.Pause{First: minPause, Limit: maxPause}
	order := c.from()
	mayDecline := len(order) > 1
	for next, failures, restarts := 0, 0, 0; ; next++ {
		e := order[next%len(order)]
		e.lookUp(ctx)
		progress, err := s.once(withAlternative(ctx, mayDecline), e)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return ctx.Err()
		case declined(err) && mayDecline:
			mayDecline = false // Let a sick daemon turn the request away only once. On the retry, it has to serve the stream.
			continue
		case !resumable(err):
			return err
		case s.Restarts && progress:
			if restarts++; restarts == maxRestarts {
				return tooManyRestarts(err)
			}
		}
		failures++
		if progress {
			served, failures = time.Now(), 0
			pause.Reset()
			mayDecline = len(order) > 1
		}
		if time.Since(served) > s.Patience || failures >= len(c.endpoints) && !isTemporary(err) {
			return abandoned(e.name, err)
		}
		if failures > 0 && failures%len(c.endpoints) == 0 {
			if err := pause.Sleep(ctx); err != nil {
				return err
			}
		}
	}
}

// resumable reports whether another connection might succeed after err.
func resumable(err error) bool {
	var broken *brokenError
	var failed *Error
	if errors.As(err, &broken) {
		return true
	}
	return errors.As(err, &failed) && (failed.Status == 0 || failed.Status >= 500 || failed.Status == http.StatusTooManyRequests)
}

// isTemporary reports whether a retry may succeed after err. Invalid requests and corrupt data are permanent errors.
func isTemporary(err error) bool {
	var failed *Error
	if !errors.As(err, &failed) || failed.Status == 0 || failed.Status == http.StatusTooManyRequests {
		return true
	}
	return failed.Problem.Kind != "Request" && failed.Problem.Code != codeCorrupt
}

// abandoned returns the error for a stream that will not be resumed.
func abandoned(endpoint string, err error) error {
	var failed *Error
	if errors.As(err, &failed) && failed.Status != 0 {
		return failed
	}
	return &Error{Err: err, Problem: access.Problem{
		Code: CodeUnreachable, Kind: "TransportFailure", Retryable: true,
		Message: "no daemon can resume the stream; the last one tried, " + endpoint + ": " + reason(err),
		Hint:    "is a daemon running? name more of them with --endpoint or FORGEYARD_ENDPOINTS",
	}}
}

// tooManyRestarts returns the error for a stream that has started over too often.
func tooManyRestarts(err error) error {
	return &Error{Err: err, Problem: access.Problem{
		Code: CodeUnreachable, Kind: "TransportFailure",
		Message: fmt.Sprintf("the download broke off %d times: %s", maxRestarts, reason(err)),
		Hint:    "a daemon aborts the download of a damaged file: look for " + codeCorrupt + " in the daemons' logs",
	}}
}

// once reads the stream over one connection. It reports progress if it read new data, or if a daemon served the stream but had nothing to send.
func (s Stream) once(ctx context.Context, e *endpoint) (progress bool, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watch := time.AfterFunc(ReadTimeout, func() { cancel(errSilent) }) // The timer runs only until the response begins.
	defer watch.Stop()
	defer func() {
		if broken := (*brokenError)(nil); errors.As(err, &broken) && errors.Is(context.Cause(ctx), errSilent) {
			err = &brokenError{errSilent}
		}
	}()
	path, query, header := s.Request()
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.base+path, nil)
	if err != nil {
		return false, fmt.Errorf("request: %w", err)
	}
	req.Header.Set("User-Agent", userAgent)
	e.allowDecline(req)
	for name, values := range header {
		req.Header[name] = values
	}
	resp, err := e.http.Do(req)
	if err != nil {
		return false, &brokenError{err}
	}
	defer resp.Body.Close()
	if resp.StatusCode >= 300 {
		answer, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
		if err != nil {
			return false, &brokenError{err}
		}
		return false, refused(resp, answer)
	}
	watch.Stop()
	b := &body{Reader: resp.Body, watch: watch, quiet: s.Quiet}
	err = s.Read(resp, b)
	return b.read > 0 || errors.Is(context.Cause(ctx), errSilent), err
}

// body is the part of a streamed response that arrives over one connection.
type body struct {
	io.Reader
	watch *time.Timer // cancels the connection when it has been silent for too long
	quiet time.Duration
	read  int64
}

func (b *body) Read(p []byte) (int, error) {
	b.watch.Reset(b.quiet) // the timer runs only during the read, so that a slow consumer is not mistaken for a silent daemon
	n, err := b.Reader.Read(p)
	b.watch.Stop()
	b.read += int64(n)
	if err != nil && !errors.Is(err, io.EOF) {
		err = &brokenError{err}
	}
	return n, err
}
