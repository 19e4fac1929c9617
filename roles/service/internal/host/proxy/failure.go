// The answers that the proxy makes itself when the process gives none.

package proxy

import (
	"errors"
	"fmt"
	"io"
	"mime"
	"net"
	"net/http"
	"path"
	"strings"
	"syscall"
	"time"
)

// statusClientGone is what the request log has for a client that did not wait for its answer, as in nginx.
const statusClientGone = 499

func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

func timedOut(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout() && !neverSent(err)
}

// explain returns the status and the cause for an error of forwarding, which is nil if there was no process to ask. It
// quotes nothing that the process has sent, since a cut-off secret could not be masked.
func explain(err error, r *route) (status int, cause string) {
	switch {
	case err == nil && r.Hold:
		return http.StatusServiceUnavailable, fmt.Sprintf("no process became healthy within the %s that the request waited", holdLimit)
	case err == nil && r.Unresponsive:
		return http.StatusServiceUnavailable, "the process is unresponsive, so the client is asked to reconnect through the balancer"
	case err == nil:
		return http.StatusServiceUnavailable, "the service is not running"
	case timedOut(err):
		return http.StatusGatewayTimeout, fmt.Sprintf("the process did not begin its answer within proxy.timeout (%s)", time.Duration(r.Settings.Timeout))
	case neverSent(err):
		return http.StatusBadGateway, "the process does not accept connections: " + err.Error()
	case strings.Contains(err.Error(), `malformed HTTP response "\x00\x00`): // net/http has no types for these two errors
		return http.StatusBadGateway, "the process answers in HTTP/2, as gRPC servers do; add protocol: h2c to service.yaml"
	case strings.Contains(err.Error(), "malformed"):
		return http.StatusBadGateway, "the process has sent a malformed HTTP answer"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return http.StatusBadGateway, "the process closed the connection without an answer"
	}
	text, _, _ := strings.Cut(err.Error(), `"`)
	return http.StatusBadGateway, strings.TrimRight(text, ": ")
}

// fail answers in place of the process, and records why.
func (r *Router) fail(w *answer, req *http.Request, err error) {
	if req.Context().Err() != nil {
		return // nobody is waiting
	}
	status, cause := explain(err, w.route)
	r.journal.note(w.route.Version, fmt.Sprintf("%d for %s %s: %s", status, appendSafe(nil, req.Method, 32), appendSafe(nil, pathOf(req), 2048), cause))
	if r.hub != nil && r.hub.shedsClients() { // the host may have left the balancer while this request waited
		w.Header().Set("Connection", "close")
	}
	if files := r.files.Load(); files == nil || !sendErrorPage(w, *files, status) {
		http.Error(w, http.StatusText(status), status)
	}
}

// sendErrorPage reports whether the service has a page of its own for the status.
func sendErrorPage(w *answer, files Files, status int) bool {
	page := w.route.Settings.ErrorPage
	for _, m := range w.route.Static {
		name, below := strings.CutPrefix(page, m.Prefix)
		if !below || m.isPrivate(name) {
			continue
		}
		if f, _, err := m.open(files, m.Revisions[0], name); err == nil {
			defer f.Close()
			w.own = true
			w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
			w.Header().Set("Cache-Control", "no-store")
			w.WriteHeader(status)
			_, _ = io.Copy(w, f) // the client may have gone
			return true
		}
	}
	return false
}
