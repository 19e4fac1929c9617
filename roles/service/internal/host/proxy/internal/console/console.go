// Package console forwards the requests for the console's public name to the daemons. It decides nothing about permissions.
// The daemons authenticate each request, and apply the console's list of allowed addresses.
//
// This file prepares a request, and reports failures in the API's format.
package console

import (
	"bytes"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"sync/atomic"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// maxBuffered is the size limit of a body that is kept in memory, so that it can be sent to a second daemon.
const maxBuffered = 64 << 10

var (
	errNoDaemon = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-API-015", Message: "the host cannot reach any daemon",
		Hint: "try again; if that does not help, run forgeyard cluster doctor on a daemon's machine",
	}
	errLost = &cluster.Error{
		Kind: cluster.TransportFailure, Code: "FY-API-016", Message: "the host sent the request to a daemon, and got no answer",
		Hint: "it may have been done: read the current state before trying again", OutcomeUnknown: true,
	}
)

// Handler serves the console's public domain name. It is safe for concurrent use, but only one goroutine may call SetDaemons.
type Handler struct {
	host    *edge.Host
	daemons atomic.Pointer[daemons]
}

// New returns a Handler whose list of daemons to forward to is still empty.
func New(host *edge.Host) *Handler {
	h := &Handler{host: host}
	h.daemons.Store(newDaemons(nil))
	return h
}

// SetDaemons replaces the daemons. Open requests continue.
func (h *Handler) SetDaemons(list []wire.Daemon) {
	if !h.daemons.Load().are(list) {
		h.daemons.Store(newDaemons(list))
	}
}

func (h *Handler) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	trust := h.host.Trust()
	unlisted := trust.DropForged(req)
	call := &call{daemons: h.daemons.Load(), visitor: trust.VisitorOf(req, unlisted)}
	if call.repeatable = req.ContentLength >= 0 && req.ContentLength <= maxBuffered; call.repeatable {
		var body bytes.Buffer
		if _, err := body.ReadFrom(req.Body); err != nil {
			access.WriteError(w, access.ErrBadRequest.Because("the request's body is incomplete"))
			return
		}
		call.body = body.Bytes()
	} else {
		// Without full duplex, the server closes the request's body at the first byte of the response, and the transport then aborts the response.
		_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/2 is always full duplex
	}
	forwarder := httputil.ReverseProxy{
		// Setting Rewrite makes httputil strip the X-Forwarded headers. They are not needed, because a daemon
		// takes the client's address only from access.VisitorHeader.
		Rewrite:       func(r *httputil.ProxyRequest) { r.Out.URL.RawQuery = r.In.URL.RawQuery },
		Transport:     call,
		FlushInterval: -1,
		ErrorLog:      log.New(io.Discard, "", 0), // Discard the log, because its errors come from clients that disconnect.
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			if !errors.Is(err, errLost) {
				err = errNoDaemon
			}
			access.WriteError(w, err)
		},
	}
	forwarder.ServeHTTP(w, req)
}
