// Package client is the Go client of Forgeyard's API. It has a typed method for every route, and tries one endpoint
// after the other, so one dead daemon neither stops nor slows a call. A refused or failed call returns an [*Error].
//
// A method that takes an idempotency key generates one when it is "". Give your own to repeat a call whose outcome is
// unknown: the daemon then returns the first result.
//
// This file manages the endpoints, and fails over between them.
package client

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/transport/lookup"
)

// These are the timeouts and limits of a call.
const (
	DialTimeout = 500 * time.Millisecond // for connecting to one of several endpoints
	ReadTimeout = 3 * time.Second        // for one endpoint's answer to a read, so that a hung one is skipped
	TryTimeout  = 5 * time.Second        // TryTimeout is how long to wait for one endpoint to answer a write that is safe to retry at another endpoint.
	maxAnswer   = 16 << 20               // the size limit of a response, in bytes
	maxIdle     = 32                     // connections to one endpoint, enough for concurrent uploads over HTTP/1
)

// DefaultEndpoint is where a daemon with default settings listens.
const DefaultEndpoint = "http://127.0.0.1:7480"

// These are the error codes of failed calls.
const (
	CodeUnreachable = "FY-CLI-002" // no endpoint answered
	CodeLost        = "FY-CLI-003" // the request was sent, its answer was not received
	CodeAnswer      = "FY-CLI-004" // the answer cannot be understood
)

// Error is a call that was refused or that failed. Status is 0 when no daemon answered.
type Error struct {
	Status  int
	Problem access.Problem
	Err     error // the cause of a failure on the client's side
}

func (e *Error) Error() string { return e.Problem.Code + ": " + e.Problem.Message }

// Unwrap returns the underlying client-side error, if any.
func (e *Error) Unwrap() error { return e.Err }

// Client calls the API of a fleet's daemons. It is safe for concurrent use.
type Client struct {
	endpoints []*endpoint
	good      atomic.Int32 // index of the endpoint that answered last: the next call begins there
}

// from returns the endpoints in the order in which a call tries them.
func (c *Client) from() []*endpoint {
	good := int(c.good.Load())
	return slices.Concat(c.endpoints[good:], c.endpoints[:good])
}

// answered records that e has answered, so that the next call starts there.
func (c *Client) answered(e *endpoint) { c.good.Store(int32(slices.Index(c.endpoints, e))) }

// Others returns a client for each endpoint but the one that answered last. They share c's connections.
func (c *Client) Others() (others []*Client) {
	for _, e := range c.from()[1:] {
		others = append(others, &Client{endpoints: []*endpoint{e}})
	}
	return others
}

// Prefer makes c try the given client's endpoint first in its next call. The argument must be one of the clients that c.Others returned.
func (c *Client) Prefer(other *Client) {
	c.answered(other.endpoints[0])
	other.endpoints[0].insist()
}

type endpoint struct {
	name string
	base string
	http *http.Client

	host     string // host is the name that the client dials, or "" for a socket and behind a proxy.
	names    lookup.Cache
	lookedUp atomic.Bool

	// Until insistUntil, the client makes this daemon serve its requests even if the daemon is sick and would rather decline them.
	insistUntil atomic.Pointer[time.Time]
}

// lookUp resolves the endpoint's host name in advance, because a slow DNS server could use up the first request's timeout.
func (e *endpoint) lookUp(ctx context.Context) {
	if e.host != "" && !e.lookedUp.Load() {
		_, err := e.names.Host(ctx, e.host) // A failure is not returned here, because the dial reports it.
		e.lookedUp.Store(err == nil)
	}
}

// New returns a client without credentials. See NewSecured.
func New(endpoints []string) (*Client, error) { return NewSecured(endpoints, Security{}) }

// NewSecured returns a client that tries the given endpoints in order. An endpoint looks like "http://127.0.0.1:7480",
// "https://10.0.0.11:7480", "unix:///run/forgeyard/admin.sock" or "127.0.0.1:7480". The last form uses https if a CA is given.
func NewSecured(endpoints []string, s Security) (*Client, error) {
	c, dialer := &Client{}, &net.Dialer{Timeout: DialTimeout}
	if len(endpoints) == 1 {
		// With a single endpoint, use the longer dial timeout. There is no other to try, so a busy machine or one lost packet must not fail the call.
		dialer.Timeout = TryTimeout
	}
	for _, name := range endpoints {
		e, err := parse(name, s, dialer)
		if err != nil {
			return nil, err
		}
		c.endpoints = append(c.endpoints, e)
	}
	if len(c.endpoints) == 0 {
		return nil, errNoEndpoint
	}
	return c, nil
}

// NewWithTransport makes a client that sends its requests through rt, which also handles TLS and credentials. Endpoints
// are URLs such as "https://10.0.0.11:7480".
func NewWithTransport(endpoints []string, rt http.RoundTripper) (*Client, error) {
	if len(endpoints) == 0 {
		return nil, errNoEndpoint
	}
	c := &Client{}
	for _, name := range endpoints {
		c.endpoints = append(c.endpoints, &endpoint{name: name, base: strings.TrimSuffix(name, "/"), http: withoutRedirects(rt)})
	}
	return c, nil
}

var errNoEndpoint = errors.New("no endpoint is given")

// withoutRedirects returns a client that follows no redirect. Daemons never redirect, and following one could leak a
// request to a third party.
func withoutRedirects(rt http.RoundTripper) *http.Client {
	return &http.Client{Transport: rt, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
}

func parse(name string, s Security, dialer *net.Dialer) (*endpoint, error) {
	full := name
	switch {
	case strings.Contains(full, "://"):
	case s.Authorities != nil, s.Roots != nil:
		full = "https://" + full
	default:
		full = "http://" + full
	}
	u, err := url.Parse(full)
	if err != nil {
		return nil, fmt.Errorf("endpoint %q: %w", name, err)
	}
	e := &endpoint{name: name}
	tr := &http.Transport{
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return e.names.Dial(ctx, address, func(ctx context.Context, ip string) (net.Conn, error) { return dialer.DialContext(ctx, network, ip) })
		},
		MaxIdleConnsPerHost: maxIdle, IdleConnTimeout: 30 * time.Second,
		ExpectContinueTimeout: time.Second, // This wait lets a daemon refuse an upload before its body is sent.
	}
	secured, err := s.protect(name, u.Scheme, u.Hostname(), tr)
	if err != nil {
		return nil, err
	}
	e.http = withoutRedirects(secured)
	switch {
	case u.Scheme == "unix" && u.Path != "":
		path := u.Path
		tr.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, "unix", path)
		}
		e.base = "http://localhost"
	case (u.Scheme == "http" || u.Scheme == "https") && u.Host != "":
		if u.Port() == "" {
			u.Host = net.JoinHostPort(u.Hostname(), s.defaultPort(name))
		}
		if err := useProxy(tr, u); err != nil {
			return nil, fmt.Errorf("endpoint %q: %w", name, err)
		}
		if tr.Proxy == nil {
			e.host = u.Hostname()
		}
		e.base = strings.TrimSuffix(u.String(), "/")
	default:
		return nil, fmt.Errorf("endpoint %q: write http://host:port, https://host:port or unix:///path", name)
	}
	return e, nil
}

// ResolveWith makes the client look up its endpoints' names with the function resolve, in place of the system's resolver.
// Certificates are still checked against the names. Call it before the first request.
func (c *Client) ResolveWith(resolve func(ctx context.Context, host string) ([]string, error)) {
	for _, e := range c.endpoints {
		e.names.Resolve = resolve
	}
}

// Close drops idle connections.
func (c *Client) Close() {
	for _, e := range c.endpoints {
		e.http.CloseIdleConnections()
	}
}

// Get reads path into out. It tries the next endpoint when one is down,
// hangs, or says that it cannot serve now.
func (c *Client) Get(ctx context.Context, path string, query url.Values, out any) error {
	if len(query) > 0 {
		path += "?" + query.Encode()
	}
	return c.each(ctx, true, func(ctx context.Context, e *endpoint) error {
		ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
		defer cancel()
		return e.call(ctx, request{method: http.MethodGet, path: path}, out)
	})
}

// Post sends `in` as JSON, and decodes the response into `out`. With an idempotency key, it tries the next endpoint even if the
// outcome is unknown. Without a key, it retries only a request that certainly had no effect. Otherwise it returns an error with
// Problem.OutcomeUnknown set. If there are several endpoints, it probes an endpoint before sending it a request without a key.
func (c *Client) Post(ctx context.Context, path, key string, in, out any) error {
	return c.postTo(ctx, path, key, key != "", in, out)
}

// postTo posts `in` as JSON, and decodes the response into `out`. Set repeatable if the request is safe
// to send twice. It is then retried at the next endpoint even if the first attempt's outcome is unknown.
func (c *Client) postTo(ctx context.Context, path, key string, repeatable bool, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return fmt.Errorf("encode the request: %w", err)
	}
	return c.each(ctx, repeatable, func(ctx context.Context, e *endpoint) error {
		if key == "" && len(c.endpoints) > 1 {
			if err := e.probe(ctx); err != nil {
				return err
			}
		}
		if repeatable && hasAlternative(ctx) {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, TryTimeout)
			defer cancel()
		}
		return e.call(ctx, request{method: http.MethodPost, path: path, key: key, body: body}, out)
	})
}

// probe returns an error if the daemon is down or hung. The client calls it before sending a request that changes state. A hung daemon's
// kernel would accept such a request, and the daemon could apply it much later. The client could then not safely retry on another daemon.
func (e *endpoint) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, ReadTimeout)
	defer cancel()
	err := e.call(ctx, request{method: http.MethodGet, path: "/livez"}, nil)
	if refusal := (*Error)(nil); errors.As(err, &refusal) && !shouldTryNext(refusal, true) {
		return nil // any response proves that the endpoint is alive, even the 404 of a proxy that forwards only the API
	}
	return err
}

// IdempotencyHeader carries the key under which a repeated request is recognised.
const IdempotencyHeader = access.IdempotencyHeader

// userAgent is the client's User-Agent. It tells a daemon that this client can decode the names of all roles.
const userAgent = "forgeyard"

type request struct {
	method, path, key string
	body              []byte
	header            http.Header
	stream            io.Reader // sent instead of body; it has size bytes, and is closed after the call
	size              int64
}

// each tries a call on the endpoints in turn, starting with the one that answered last. It skips an endpoint that is unreachable or unavailable.
// If a request may have taken effect, it tries another endpoint only if repeatable is true. A sick daemon that declines the request is tried again
// at the end. If all endpoints fail, it returns an unknown-outcome error if there was one, else the first HTTP error, else a connection error.
func (c *Client) each(ctx context.Context, repeatable bool, call func(context.Context, *endpoint) error) error {
	var answered, lost *Error
	var unreached []string
	var last error
	var failures []error
	order := c.from()
	for i := 0; i < len(order); i++ {
		e := order[i]
		secondTry := i >= len(c.endpoints)
		if secondTry {
			e.insist()
		}
		e.lookUp(ctx)
		err := call(withAlternative(ctx, i < len(order)-1), e)
		if declined(err) && !secondTry {
			order = append(order, e)
			continue
		}
		var failed *Error
		if !errors.As(err, &failed) || !shouldTryNext(failed, repeatable) {
			c.answered(e)
			return err
		}
		last, failures = err, append(failures, err)
		if failed.Status != 0 && answered == nil {
			answered = failed
		}
		if failed.Problem.OutcomeUnknown {
			lost = failed
		}
		unreached = append(unreached, e.name+": "+failed.Problem.Message)
		if ctx.Err() != nil {
			break
		}
	}
	if lost != nil {
		return lost
	}
	if answered != nil {
		return answered
	}
	return &Error{Err: last, Problem: access.Problem{
		Code: CodeUnreachable, Kind: "TransportFailure", Retryable: true,
		Message: "no daemon answered: " + strings.Join(unreached, "; "),
		Hint:    unreachableHint(failures...),
	}}
}

// shouldTryNext reports whether to try another endpoint, because the failure is specific to this one and a retry is safe.
func shouldTryNext(e *Error, repeatable bool) bool {
	if e.Problem.OutcomeUnknown && !repeatable {
		return false
	}
	return e.Status == 0 || unavailable(e.Status)
}

func unavailable(status int) bool {
	return status == http.StatusBadGateway || status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout
}

func (e *endpoint) call(ctx context.Context, r request, out any) error {
	var body io.Reader = bytes.NewReader(r.body)
	if r.stream != nil {
		body = r.stream
	}
	req, err := http.NewRequestWithContext(ctx, r.method, e.base+r.path, body)
	if err != nil {
		return fmt.Errorf("request: %w", err)
	}
	req.Header.Set("User-Agent", userAgent)
	e.allowDecline(req)
	for name, values := range r.header {
		req.Header[name] = values
	}
	if r.stream != nil {
		req.ContentLength = r.size
	}
	if r.body != nil {
		req.Header.Set("Content-Type", "application/json")
	}
	if r.key != "" {
		req.Header.Set(IdempotencyHeader, r.key)
	}
	resp, err := e.http.Do(req)
	if err != nil {
		return e.failed(ctx, r.method, err)
	}
	answer, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		return e.failed(ctx, r.method, err)
	}
	if resp.StatusCode >= 300 {
		err := refused(resp, answer)
		// This response may come from a proxy whose daemon died or hung after receiving the request. The request may therefore have taken effect.
		if e := (*Error)(nil); r.method != http.MethodGet && errors.As(err, &e) && e.Problem.Code == CodeAnswer && unavailable(e.Status) {
			e.Problem.OutcomeUnknown, e.Problem.Hint = true, hintUnknown
		}
		return err
	}
	if out == nil {
		return nil
	}
	if text, ok := out.(*Text); ok {
		*text = answer
		return nil
	}
	if err := json.Unmarshal(answer, out); err != nil {
		return &Error{Status: resp.StatusCode, Err: err, Problem: access.Problem{
			Code: CodeAnswer, Kind: "Internal", Message: "the answer of " + e.name + " cannot be understood: " + err.Error(),
			Hint: "is this a Forgeyard daemon of the same version? compare: forgeyard version",
		}}
	}
	return nil
}

const hintUnknown = "it may have been done: read the current state before trying again"

// failed classifies a transport error. If no connection was made, the request had no effect. After any later failure, the outcome of a change is unknown.
func (e *endpoint) failed(ctx context.Context, method string, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) && !errors.Is(context.Cause(ctx), errSilent) {
		return context.Canceled
	}
	var op *net.OpError
	notSent := errors.As(err, &op) && op.Op == "dial" || handshake(err) != ""
	if method != http.MethodGet && !notSent {
		return &Error{Err: err, Problem: access.Problem{
			Code: CodeLost, Kind: "TransportFailure", OutcomeUnknown: true,
			Message: "the request was sent to " + e.name + " but its answer was not received",
			Hint:    hintUnknown,
		}}
	}
	return &Error{Err: err, Problem: access.Problem{
		Code: CodeUnreachable, Kind: "TransportFailure", Retryable: true, Message: reason(err),
	}}
}

// reason is the innermost cause of a transport error; the outer layers repeat the address.
func reason(err error) string {
	if text := handshake(err); text != "" {
		return text
	}
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		return "no answer in time"
	}
	for {
		inner := errors.Unwrap(err)
		if inner == nil {
			return err.Error()
		}
		err = inner
	}
}

func refused(resp *http.Response, answer []byte) error {
	var doc access.Document
	if err := json.Unmarshal(answer, &doc); err != nil || doc.Error.Code == "" {
		doc.Error = access.Problem{
			Code: CodeAnswer, Kind: "Internal",
			Message: fmt.Sprintf("the endpoint answered %s without saying why", resp.Status),
			Hint:    "is this a Forgeyard daemon? check --endpoint, and whether it wants https://",
		}
		if resp.StatusCode == http.StatusRequestEntityTooLarge {
			doc.Error.Hint = "a proxy in front of the daemon limits the size of requests; for nginx, set client_max_body_size 0"
		}
	}
	return &Error{Status: resp.StatusCode, Problem: doc.Error}
}

// Text receives a response that is not JSON, if it is passed as the out argument of a call.
type Text []byte
