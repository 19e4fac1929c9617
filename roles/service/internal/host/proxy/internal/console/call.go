// This file chooses the daemon to which the proxy forwards a console request, and tries the others if that one fails.

package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// quickConnect is the timeout for the first attempt to connect to a daemon. A daemon that times out is
// retried after the others, with the timeout patientConnect.
const quickConnect, patientConnect = time.Second, 10 * time.Second

// call is one console request that is being forwarded to a daemon.
type call struct {
	daemons *daemons
	visitor netip.Addr // the zero value if the address cannot be trusted
	// repeatable is true if the whole request body is buffered in call.body, so that the request can be sent again.
	repeatable bool
	body       []byte
}

// try is one attempt to send the request to one address of a daemon.
type try struct {
	*target
	last bool // the last attempt, in which the daemon gets more time and may not decline the request
}

// RoundTrip tries one daemon after another. It stops as soon as a retry could apply a change twice.
func (c *call) RoundTrip(req *http.Request) (*http.Response, error) {
	var queue []try
	for _, t := range c.daemons.inOrder() {
		queue = append(queue, try{t, len(c.daemons.list) == 1})
	}
	var unavailable *http.Response // the first response in which a daemon said that it is unavailable
	refused := map[string]bool{}   // the daemons that have declined the request, by node id
	for i := 0; i < len(queue) && req.Context().Err() == nil; i++ {
		t := queue[i]
		if refused[t.node] {
			continue
		}
		resp, sent, err := c.send(req, t)
		problem, didNothing := refusalOf(resp)
		switch {
		case err == nil && (!didNothing || !c.repeatable):
			c.daemons.first.Store(t.index)
			return resp, nil
		case err != nil && sent && !isRead(req, c.repeatable):
			c.daemons.avoid(t.target)
			return nil, errLost
		case !t.last && (errors.Is(err, context.DeadlineExceeded) || problem.Code == access.ErrSick.Code):
			queue = append(queue, try{t.target, true})
		case err == nil:
			refused[t.node], unavailable = true, cmp.Or(unavailable, resp)
		}
		c.daemons.avoid(t.target)
	}
	if unavailable != nil {
		return unavailable, nil
	}
	return nil, errNoDaemon
}

// isRead reports whether req is a repeatable GET or HEAD. Such a request is safe to retry even if a daemon has already handled it.
func isRead(req *http.Request, repeatable bool) bool {
	return repeatable && (req.Method == http.MethodGet || req.Method == http.MethodHead)
}

// send makes one attempt. The result sent is false if the daemon has certainly not received the request.
func (c *call) send(req *http.Request, t try) (resp *http.Response, sent bool, err error) {
	limit := quickConnect
	if t.last {
		limit = patientConnect
	}
	conn, err := t.connect(req.Context(), limit)
	if err != nil {
		return nil, false, err
	}
	out := req.Clone(req.Context())
	out.URL.Scheme, out.URL.Host, out.Close = t.scheme, t.address, true
	out.Header.Set(access.VisitorHeader, t.key)
	if c.visitor.IsValid() {
		out.Header.Set(access.VisitorHeader, t.key+" "+c.visitor.String())
	}
	out.Header.Del(access.AlternativeHeader)
	if c.repeatable && !t.last {
		out.Header.Set(access.AlternativeHeader, "true")
	}
	if c.repeatable && len(c.body) > 0 {
		out.Body = io.NopCloser(bytes.NewReader(c.body))
	}
	context.AfterFunc(req.Context(), func() { _ = conn.Close() }) // The server cancels the request's context after the response, which closes the connection.
	resp, err = conn.RoundTrip(out)
	return resp, true, err
}

// refusalOf reports whether resp says that the daemon is unavailable and did not act on the request.
// The body remains readable afterwards. resp may be nil.
func refusalOf(resp *http.Response) (_ access.Problem, didNothing bool) {
	if resp == nil || resp.StatusCode != http.StatusServiceUnavailable || !strings.HasPrefix(resp.Header.Get("Content-Type"), "application/json") {
		return access.Problem{}, false
	}
	text, _ := io.ReadAll(io.LimitReader(resp.Body, maxBuffered)) // A read error is ignored here, because it recurs when the caller reads the rest.
	resp.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(text), resp.Body), resp.Body}
	var doc access.Document
	err := json.Unmarshal(text, &doc)
	return doc.Error, err == nil && doc.Error.Code != "" && !doc.Error.OutcomeUnknown
}
