// This file sends the proxy's own error response when a process gives no answer.

package upstream

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func neverSent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

func timedOut(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout() && !neverSent(err)
}

// explain returns the HTTP status and the cause for a forwarding error. err is nil if there was no process to forward to.
// The cause quotes nothing that the process sent, because a truncated secret could not be masked.
func explain(err error, r *routes.Route) (status int, cause string) {
	switch {
	case r.Protocol == model.ProtocolTCP:
		return http.StatusServiceUnavailable, "the service does not speak HTTP"
	case err == nil && r.Hold:
		return http.StatusServiceUnavailable, fmt.Sprintf("no process became healthy within the %s that the request waited", routes.HoldLimit)
	case err == nil && r.Unresponsive:
		return http.StatusServiceUnavailable, "the process is unresponsive, so the client is asked to reconnect through the balancer"
	case err == nil:
		return http.StatusServiceUnavailable, "the service is not running"
	case timedOut(err):
		return http.StatusGatewayTimeout, fmt.Sprintf("the process did not begin its answer within proxy.timeout (%s)", time.Duration(r.Settings.Timeout))
	case neverSent(err):
		return http.StatusBadGateway, "the process does not accept connections: " + err.Error()
	case strings.Contains(err.Error(), `malformed HTTP response "\x00\x00`): // Match the text, because net/http has no types for these two errors.
		return http.StatusBadGateway, "the process answers in HTTP/2, as gRPC servers do; add protocol: h2c to service.yaml"
	case strings.Contains(err.Error(), "malformed"):
		return http.StatusBadGateway, "the process has sent a malformed HTTP answer"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
		return http.StatusBadGateway, "the process closed the connection without an answer"
	}
	text, _, _ := strings.Cut(err.Error(), `"`)
	return http.StatusBadGateway, strings.TrimRight(text, ": ")
}

// fail sends the proxy's own error response in place of the process's, and logs the cause.
func (u *Upstream) fail(x *exchange.Exchange, req *http.Request, err error) {
	if req.Context().Err() != nil {
		return // the client has disconnected
	}
	status, cause := explain(err, x.Route)
	x.Note(fmt.Sprintf("%d for %s: %s", status, journal.Describe(req), cause))
	if u.cfg.Host.ShedsClients() { // Check again, because the host may have left the load balancer while this request waited.
		x.Header().Set("Connection", "close")
	}
	if !u.cfg.ErrorPage(x, status) {
		http.Error(x, http.StatusText(status), status)
	}
}
