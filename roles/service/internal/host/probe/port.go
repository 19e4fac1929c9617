// This file probes a process at its private port.

package probe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Network is the interface through which probes connect to the private ports of a service's processes.
type Network interface {
	// Transport returns a new HTTP transport that connects to the private ports of processes.
	Transport(protocol model.Protocol) http.RoundTripper
	// Connect checks that the service's own process listens at the address. It must fail if only the
	// container runtime's port forwarder accepts the connection.
	Connect(ctx context.Context, address string) error
	// Ping checks that the process at an address is responsive. It connects, half-closes the connection, and waits for the process to
	// close its side. A successful connect alone would prove nothing, because the kernel accepts connections even for a hung process.
	Ping(ctx context.Context, address string) error
	// CheckRoute returns ErrNoRoute if a container listens, but connections to its published address do not arrive there.
	CheckRoute(ctx context.Context, address string) error
}

// Containers is an optional interface for a Network that runs containers. Its methods check a
// container, which they identify by the address of its private port.
type Containers interface {
	// CheckListens fails if nothing listens on the service's port. The error names the addresses that are open instead.
	CheckListens(ctx context.Context, address string) error
	// CheckHealthCommand returns the current result of health.command.
	CheckHealthCommand(address string) error
}

// Worker returns the probe of a process that has no port.
func Worker(n Network, t Target) Probe {
	if t.Health.Command == nil {
		return Probe{}
	}
	return Command(t.Health, func(context.Context) error { return t.checkHealthCommand(n) })
}

func (t Target) checkHealthCommand(n Network) error {
	if containers, ok := n.(Containers); ok && t.Health.Command != nil {
		if err := containers.CheckHealthCommand(t.Address); err != nil {
			return HealthCommandError{err}
		}
	}
	return nil
}

// HealthCommandError is the error of a probe that has failed because of health.command.
type HealthCommandError struct{ error }

// Target is a process that listens on a port.
type Target struct {
	Address     string
	Health      model.Health
	Protocol    model.Protocol
	InContainer bool
	Visitor     model.Visitor // the visitor that HTTP probes imitate; it has no effect without a domain
	Busy        func() bool   // reports whether the process has open requests; it may be nil
	Answers     func() int64  // counts the answers that visitors have got; it may be nil
	Lines       *Lines        // Lines, if not nil, is notified of each HTTP probe, so that the line that the service logs for the probe can be filtered out.
}

func (t Target) visitorAnswers() int64 {
	if t.Answers == nil {
		return 0
	}
	return t.Answers()
}

// ErrNoRoute says that the container runtime's forwarding of a published port does not work.
var ErrNoRoute = errors.New("connections to the published port do not reach the container; " +
	"a reload of the firewall may have removed the container runtime's rules")

// tcpContainerInterval is the default health.interval of a TCP service in a container, once it has been
// healthy for health.steady. It is long, because databases log each connection that closes without a login.
const tcpContainerInterval = 10 * time.Second

var errNoAnswer = errors.New("no answer within health.timeout")

// Port returns a probe that requests the path health.http or, if none is set, only connects to the port.
func Port(n Network, t Target, o Observer) Probe {
	port := &portProbe{
		network: n, began: time.Now(), limit: cmp.Or(time.Duration(t.Health.Timeout), probeTimeout),
		httpProbe: httpProbe{Target: t, transport: n.Transport(t.Protocol), observer: o},
	}
	p := Probe{
		run: port.probe, watch: port.watch, least: 5 * time.Millisecond, every: cmp.Or(time.Duration(t.Health.Interval), probeInterval),
		silence: &silence{target: t, observer: o}, neverGivesUp: t.Protocol == model.ProtocolTCP,
	}
	if t.InContainer && t.Protocol == model.ProtocolTCP && t.Health.Interval == 0 {
		p.watchEvery = tcpContainerInterval
	}
	return p
}

// portProbe probes one process at its private port.
type portProbe struct {
	httpProbe
	network Network
	began   time.Time
	limit   time.Duration
	// steady is set once the process has stayed healthy for the duration in the setting health.steady.
	// From then on, portProbe.watch does the probing.
	steady bool
	// closes is set once the probed process has been seen to close a Ping connection. Some servers never
	// do, so for them a successful connect counts as healthy.
	closes bool
}

func (p *portProbe) watch(ctx context.Context) error {
	p.steady = true
	return p.probe(ctx)
}

func (p *portProbe) probe(outer context.Context) error {
	ctx, cancel := context.WithTimeout(outer, p.limit)
	defer cancel()
	var err error
	switch {
	case p.Health.HTTP != "" || p.Health.ChecksFrontPage():
		err = p.run(ctx)
	// A successful connect proves nothing here, because the container runtime accepts connections before the process listens.
	case p.InContainer && p.Protocol != model.ProtocolTCP:
		_, err = p.get(ctx, p.Visitor.HTTPS)
	default:
		err = p.connect(ctx)
	}
	if err == nil {
		return p.checkHealthCommand(p.network)
	}
	if outer.Err() != nil {
		return err
	}
	timedOut, unanswered := ctx.Err() != nil, errors.As(err, new(noAnswer))
	if p.InContainer && (timedOut || unanswered && p.steady) {
		if noRoute := p.network.CheckRoute(outer, p.Address); noRoute != nil {
			return noRoute
		}
	}
	// Wait a second before checking whether the process listens inside its container. The check calls the
	// container runtime, which would delay a service that starts quickly.
	if containers, ok := p.network.(Containers); ok && unanswered && !timedOut && time.Since(p.began) > time.Second {
		if notListening := containers.CheckListens(outer, p.Address); notListening != nil {
			return notListening
		}
	}
	switch {
	case timedOut:
		return fmt.Errorf("%s: %w (%s)", cmp.Or(p.Health.HTTP, "its port"), errNoAnswer, p.limit)
	case p.InContainer && unanswered:
		return fmt.Errorf("%w; in a container the process must listen on 0.0.0.0, at $PORT or at its `port`", err)
	}
	return err
}

// connect probes a process that has no health path.
func (p *portProbe) connect(ctx context.Context) error {
	if !p.steady {
		return p.network.Connect(ctx, p.Address)
	}
	answers := p.visitorAnswers()
	err := p.network.Ping(ctx, p.Address)
	// ErrNotClosed means that the server left the probe's connection open. That is not a failure if this server has never closed
	// one. Nor is it if visitors still get responses, because the probe may just be waiting in a busy server's accept queue.
	if errors.Is(err, ErrNotClosed) && (!p.closes || p.visitorAnswers() != answers) {
		return nil
	}
	p.closes = p.closes || err == nil
	return err
}

// ErrNotClosed says that a Ping has reached the process's port, and the process has not closed the connection.
var ErrNotClosed = errors.New("the process did not accept the probe's connection, or did not close it")

// noAnswer is the error of a probe that received no HTTP status.
type noAnswer struct{ error }

// httpProbe requests the path that health.http specifies.
type httpProbe struct {
	Target
	transport http.RoundTripper
	observer  Observer
	warned    bool
	cookies   http.CookieJar // the cookies for followed redirects; nil until there is one
}

func (p *httpProbe) run(ctx context.Context) error {
	path := cmp.Or(p.Health.HTTP, "/")
	got, err := p.get(ctx, p.Visitor.HTTPS)
	// Retry as HTTPS, because the service's framework redirects plain HTTP before the request reaches the health path.
	if err == nil && !p.Visitor.HTTPS && strings.HasPrefix(got.location, "https://") {
		got, err = p.get(ctx, true)
	}
	status := got.status
	redirectsToItself := got.location == "https://"+p.Visitor.Domain+path && !got.setsCookie
	switch {
	// Match the text, because net/http exports no type for this error.
	case err != nil && p.Protocol == model.ProtocolH2C && strings.Contains(err.Error(), "stream error"):
		return fmt.Errorf("GET %s: %v; a gRPC server may refuse every GET, so remove health.http", path, err)
	case err != nil:
		return fmt.Errorf("GET %s: %w", path, err)
	case p.Visitor.HTTPS && redirectsToItself:
		return errRedirectsToItself(got.location)
	case p.Health.HTTP == "" && got.location != "" && p.Visitor.FollowsRedirects:
		return p.follow(ctx, got)
	// Without health.http, accept any status below 500, because a front page may be missing or require a login.
	case p.Health.HTTP == "" && status < http.StatusInternalServerError:
	case status/100 == 4 && p.Visitor.Domain != "":
		return fmt.Errorf("GET %s answered %d for the domain %s; if only another name may ask for that path, set health.host", path, status, p.Visitor.Domain)
	case status == http.StatusBadRequest && p.Health.Host == "":
		return fmt.Errorf("GET %s answered %d; if the service answers only to its own name, set health.host", path, status)
	case status < 200 || status >= 400:
		return fmt.Errorf("GET %s answered %d", path, status)
	case got.location != "":
		p.warnOnce(fmt.Sprintf(
			"GET %s answers with a redirect (%d), which counts as healthy but proves little; choose a path that answers 200",
			path, status))
	}
	return nil
}

// request returns the probe's request, which is normally a GET. For an h2c service without health.http it is a gRPC health call, because
// some gRPC servers reset the stream on any other request. A server answers that call even if it does not implement the health method.
func (p *httpProbe) request(ctx context.Context) (*http.Request, error) {
	if p.Protocol != model.ProtocolH2C || p.Health.HTTP != "" {
		return http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.Address+p.Health.HTTP, nil)
	}
	const emptyMessage = "\x00\x00\x00\x00\x00"
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.Address+"/grpc.health.v1.Health/Check", strings.NewReader(emptyMessage))
	if err == nil {
		req.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}}
	}
	return req, err
}

// answer is what a probe learns from a response.
type answer struct {
	page       *url.URL // the address that a visitor would have requested
	status     int
	location   string // the target of a redirect, or "" for another response
	cookies    []*http.Cookie
	setsCookie bool // With a cookie, even a malformed one, a second request for the same address may get a page.
}

// get sends the probe's request. If secure is true, that imitates a load balancer that terminates TLS.
func (p *httpProbe) get(ctx context.Context, secure bool) (answer, error) {
	req, err := p.request(ctx)
	if err != nil {
		return answer{}, err
	}
	page := &url.URL{Scheme: "http", Host: cmp.Or(p.Visitor.Domain, p.Health.Host, req.Host), Path: "/"}
	if secure {
		page.Scheme = "https"
	}
	return p.send(req, page)
}

// send sends a request to the probed process, with the host and the scheme of a page.
func (p *httpProbe) send(req *http.Request, page *url.URL) (answer, error) {
	req.Host = page.Host
	req.Close = true // Close the connection, because an idle one would block a server that has only one thread.
	req.Header.Set("User-Agent", userAgent)
	if p.Visitor.Domain != "" { // Send what the proxy adds to a visitor's request.
		req.Header.Set("Accept", "*/*")
		req.Header.Set("X-Forwarded-For", "127.0.0.1")
		req.Header.Set("X-Forwarded-Host", page.Host)
		req.Header.Set("X-Forwarded-Proto", "http")
	}
	if page.Scheme == "https" {
		req.Header.Set("X-Forwarded-Proto", "https")
	}
	p.Lines.expect()
	res, err := p.transport.RoundTrip(req)
	if err != nil {
		return answer{}, noAnswer{err}
	}
	defer res.Body.Close()
	_, _ = io.CopyN(io.Discard, res.Body, 64<<10) // Read the body, so that the service does not get a broken pipe.
	got := answer{page: page, status: res.StatusCode, cookies: res.Cookies()}
	got.setsCookie = res.Header.Get("Set-Cookie") != ""
	if res.StatusCode/100 == 3 {
		got.location = res.Header.Get("Location")
	}
	return got, nil
}
