// What keeps net/http from changing an exchange: its path, its headers, and an answer that begins during the upload.

package proxy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// rewrite points a request at a process. The router has removed the forwarding headers of a client that is not trusted.
func rewrite(r *httputil.ProxyRequest, address string) {
	r.Out.URL.Scheme, r.Out.URL.Host = "http", address
	r.Out.URL.RawQuery = r.In.URL.RawQuery // httputil drops parameters that Go cannot parse
	r.Out.Trailer = r.In.Trailer           // their values arrive after httputil has copied the request
	// Go encodes a path anew if it has a character such as |, and that turns %2F into a slash.
	switch path, _, _ := strings.Cut(r.In.RequestURI, "?"); {
	case strings.HasPrefix(path, "//"): // as an opaque path, Go would send this as a host's name
		r.Out.URL.RawPath = escapeUnsafe(path)
	case strings.HasPrefix(path, "/"):
		r.Out.URL.Opaque = path
	}
	keep := func(name string) {
		if values := r.In.Header[name]; values != nil {
			r.Out.Header[name] = values
		}
	}
	keep("X-Forwarded-For")
	r.SetXForwarded()
	keep("X-Forwarded-Host")
	keep("X-Forwarded-Proto")
	keep("Forwarded")
}

// escapeUnsafe escapes the bytes that a URL's path may not have, and leaves all escapes as they are.
func escapeUnsafe(path string) string {
	var out strings.Builder
	for _, c := range []byte(path) {
		if c <= ' ' || c >= 0x7f || strings.IndexByte("\"#<>\\^`{|}", c) >= 0 {
			fmt.Fprintf(&out, "%%%02X", c)
		} else {
			out.WriteByte(c)
		}
	}
	return out.String()
}

// upload is the body of a request.
type upload struct {
	body    io.Reader
	ended   atomic.Bool
	endedAt time.Time // valid once ended is set
}

func (u *upload) Read(p []byte) (int, error) {
	if u.ended.Load() { // the transport reads once more, possibly after the server has closed the body
		return 0, io.EOF
	}
	n, err := u.body.Read(p)
	if err == io.EOF {
		u.endedAt = time.Now()
		u.ended.Store(true)
	}
	return n, err
}

// Close does nothing. The transport closes the body even if it could not connect, and the next process still needs it.
func (*upload) Close() error { return nil }

// answer passes a response on as it is.
type answer struct {
	http.ResponseWriter
	upload  *upload // nil without a body
	http1   bool
	own     bool // the proxy answers itself, from a file
	private bool // rules have admitted the request
	router  *Router
	began   time.Time
	route   *route // by which it is served
	err     error  // of the last forwarding, if that has written nothing

	counted bool
	status  int
	written int64
	length  int64 // the Content-Length; -1: none
}

// beginExchange returns the writer and the request to forward with.
func beginExchange(w http.ResponseWriter, req *http.Request, r *Router) (*answer, *http.Request) {
	a := &answer{ResponseWriter: w, http1: req.ProtoMajor == 1, router: r, began: time.Now(), route: r.route.Load(), status: statusClientGone}
	if req.ContentLength != 0 {
		// Without this the server closes the body at the answer's first byte, and the transport then cuts the answer.
		_ = http.NewResponseController(w).EnableFullDuplex() // HTTP/2 always is
		a.upload = &upload{body: req.Body}
		req = req.WithContext(req.Context())
		req.Body = a.upload
	}
	return a, req
}

// Unwrap lets httputil flush.
func (a *answer) Unwrap() http.ResponseWriter { return a.ResponseWriter }

// Hijack is how httputil passes an upgrade on.
func (a *answer) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	a.status = http.StatusSwitchingProtocols
	return http.NewResponseController(a.ResponseWriter).Hijack()
}

// fail carries an error of forwarding back to the router.
func (a *answer) fail(err error) {
	if errors.As(err, new(unanswered)) {
		a.err = err
		return
	}
	a.router.journal.note(a.route.Version, "502 for an upgrade of the protocol: "+err.Error())
	a.WriteHeader(http.StatusBadGateway)
}

// countOnce adds the request to the environment's figures, unless it was counted while it hung.
func (a *answer) countOnce(status int) {
	if !a.counted {
		a.counted = true
		a.router.count(status, time.Since(a.began))
	}
}

func (a *answer) WriteHeader(status int) {
	if h := a.Header(); status >= http.StatusOK {
		a.countOnce(status)
		a.status, a.length = status, -1
		if status == http.StatusNoContent { // frameworks send a length with it, which is an error in HTTP/2
			delete(h, "Content-Length")
		} else if length := h["Content-Length"]; len(length) == 1 {
			a.length, _ = strconv.ParseInt(length[0], 10, 64) // the transport has checked it
		}
		for _, guessed := range []string{"Content-Type", "Date"} {
			if _, sent := h[guessed]; !sent && !a.own {
				h[guessed] = nil // the server adds neither then
			}
		}
		if a.private {
			keepFromSharedCaches(h)
		}
		// The rest of the upload may never be read, and must not be taken for the next request.
		if a.http1 && a.upload != nil && !a.upload.ended.Load() {
			h.Set("Connection", "close")
		}
	}
	a.ResponseWriter.WriteHeader(status)
}

// Write sends at once, because a slow answer may have a Content-Length too. The last bytes of such an answer are left to
// the handler's end, which follows at once and saves HTTP/2 a frame.
func (a *answer) Write(p []byte) (int, error) {
	n, err := a.ResponseWriter.Write(p)
	if a.written += int64(n); err == nil && !a.own && a.written != a.length {
		err = http.NewResponseController(a.ResponseWriter).Flush()
	}
	return n, err
}

// serviceConn is a connection to a process that may answer an upload early, with 413 for example, and close.
type serviceConn struct {
	net.Conn
	closed chan struct{}
	once   sync.Once
}

// Write reports its error only once the transport has closed the connection, which it does when reading ends. An
// earlier error would make it drop an answer that has arrived.
func (c *serviceConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		<-c.closed
	}
	return n, err
}

func (c *serviceConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}

// CloseWrite passes on the half close of an upgraded connection.
func (c *serviceConn) CloseWrite() error { return c.Conn.(*net.TCPConn).CloseWrite() }
