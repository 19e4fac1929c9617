// This file forwards to a process that speaks HTTP/2, and tells from gRPC's status whether a call has failed.

package upstream

import (
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// h2cTransport sends requests over unencrypted HTTP/2. It uses HTTP/1.1 for protocol upgrades such as WebSockets, which require it.
type h2cTransport struct{ streams, upgrades *http.Transport }

func newH2CTransport(streams *http.Transport) h2cTransport {
	upgrades := NewTransport(model.ProtocolHTTP)
	upgrades.ResponseHeaderTimeout, upgrades.DisableKeepAlives = streams.ResponseHeaderTimeout, true
	return h2cTransport{streams, upgrades}
}

func (t h2cTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if upgrade := req.Header.Get("Upgrade"); upgrade != "" && !strings.EqualFold(upgrade, "h2c") {
		return t.upgrades.RoundTrip(req)
	} else if upgrade != "" { // Drop a request to upgrade to h2c. The process may not speak HTTP/1.1, and a server is free to ignore such a request.
		req = req.Clone(req.Context())
		req.Header.Del("Upgrade")
		req.Header.Del("Connection")
	}
	if req.Body != nil && req.ContentLength < 0 {
		req = req.WithContext(req.Context())
		req.Body = newInterruptible(req.Body)
	}
	return t.streams.RoundTrip(req)
}

// CloseIdleConnections is called when the backend has been drained.
func (t h2cTransport) CloseIdleConnections() { t.streams.CloseIdleConnections() }

// interruptible is a request body whose Close interrupts a blocked Read. When the service finishes a stream or dies, the HTTP/2 transport
// closes the body and waits for any Read in progress. With an ordinary body, it would wait forever if the client sent nothing more.
type interruptible struct {
	*io.PipeReader
	// start begins to consume the client's request body. It is deferred to the first Read, so that the
	// body is still intact for a retry if the backend is unreachable.
	start func()
}

func newInterruptible(body io.Reader) interruptible {
	r, w := io.Pipe()
	return interruptible{r, sync.OnceFunc(func() {
		go func() { // This goroutine exits no later than the client's request ends.
			buffer := buffers{}.Get()
			defer buffers{}.Put(buffer)
			_, err := io.CopyBuffer(w, body, buffer)
			w.CloseWithError(err)
		}()
	})}
}

func (b interruptible) Read(p []byte) (int, error) {
	b.start()
	return b.PipeReader.Read(p)
}

const grpcStatus = "Grpc-Status"

// isServerFault reports whether a status of gRPC is the counterpart of a 5xx: UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED,
// INTERNAL, UNAVAILABLE or DATA_LOSS. The others, such as NOT_FOUND, are answers to a client's mistake.
func isServerFault(status string) bool {
	switch status {
	case "2", "4", "12", "13", "14", "15":
		return true
	}
	return false
}

// awaitsStatus reports whether res is a gRPC response whose status will arrive in the trailers, after the body.
func awaitsStatus(res *http.Response) bool {
	return res.StatusCode == http.StatusOK && strings.HasPrefix(res.Header.Get("Content-Type"), "application/grpc") && res.Header.Get(grpcStatus) == ""
}

// grpcBody wraps the response body of a gRPC call. It calls ended() when the body has been read completely, or a read has failed.
type grpcBody struct {
	io.ReadCloser
	res   *http.Response
	ended func(failed bool)
}

func (b *grpcBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if err != nil && b.ended != nil {
		b.ended(err != io.EOF || isServerFault(b.res.Trailer.Get(grpcStatus)))
		b.ended = nil
	}
	return n, err
}

// countFailedCall counts a proxied gRPC call as one of the environment's errors if the call failed.
func countFailedCall(w *exchange.Exchange) {
	if w.Status() != http.StatusOK || w.Route.Protocol != model.ProtocolH2C {
		return
	}
	for _, name := range []string{grpcStatus, http.TrailerPrefix + grpcStatus} {
		if status := w.Header()[name]; len(status) > 0 && isServerFault(status[0]) {
			w.Journal.AddTraffic(wire.Traffic{Errors: 1})
		}
	}
}
