// Probing a process at its private port.

package probe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Network reaches the private ports of processes.
type Network interface {
	// Transport returns a new transport to such ports.
	Transport(protocol model.Protocol) http.RoundTripper
	// Connect checks that a process listens at an address. A container's runtime that forwards the port does not count.
	Connect(ctx context.Context, address string) error
}

// Target is a process that listens on a port.
type Target struct {
	Address     string
	Health      model.Health
	Protocol    model.Protocol
	InContainer bool
	Busy        func() bool // reports whether the process has open requests; it may be nil
}

var errNoAnswer = errors.New("no answer within health.timeout")

// Port returns a probe that asks for health.http, or else connects to the port.
func Port(n Network, t Target, o Observer) Probe {
	limit := cmp.Or(time.Duration(t.Health.Timeout), probeTimeout)
	get := &httpProbe{Target: t, transport: n.Transport(t.Protocol), observer: o}
	run := func(outer context.Context) (err error) {
		ctx, cancel := context.WithTimeout(outer, limit)
		defer cancel()
		switch {
		case t.Health.HTTP != "":
			err = get.run(ctx)
		case t.InContainer && t.Protocol != model.ProtocolTCP: // the runtime accepts connections before the process listens
			_, _, err = get.get(ctx, false)
		default:
			err = n.Connect(ctx, t.Address)
		}
		if err != nil && ctx.Err() == nil && t.InContainer && errors.As(err, new(noAnswer)) {
			return fmt.Errorf("%w; in a container the process must listen on 0.0.0.0, at $PORT or at its `port`", err)
		}
		if err != nil && ctx.Err() != nil && outer.Err() == nil {
			return fmt.Errorf("%s: %w (%s)", cmp.Or(t.Health.HTTP, "its port"), errNoAnswer, limit)
		}
		return err
	}
	return Probe{
		run: run, least: 5 * time.Millisecond, every: cmp.Or(time.Duration(t.Health.Interval), probeInterval),
		excuse: excuseWhileBusy(t, o), neverGivesUp: t.Protocol == model.ProtocolTCP,
	}
}

// excuseWhileBusy lets a server with one worker finish a long request, for as long as the server may take to start.
func excuseWhileBusy(t Target, o Observer) func(error) bool {
	var since time.Time
	return func(err error) bool {
		silent := errors.Is(err, errNoAnswer) && t.Busy != nil && t.Busy()
		if silent && since.IsZero() {
			since = time.Now()
			o.Silent(true)
		} else if err == nil && !since.IsZero() {
			since = time.Time{}
			o.Silent(false)
		}
		return silent && time.Since(since) < time.Duration(t.Health.Within)
	}
}

// noAnswer is the error of a probe that has got no status.
type noAnswer struct{ error }

// httpProbe asks for health.http.
type httpProbe struct {
	Target
	transport http.RoundTripper
	observer  Observer
	warned    bool
}

func (p *httpProbe) run(ctx context.Context) error {
	path := p.Health.HTTP
	status, to, err := p.get(ctx, false)
	if err == nil && strings.HasPrefix(to, "https://") { // the framework sends plain HTTP away before the path is reached
		status, to, err = p.get(ctx, true)
	}
	switch {
	case err != nil && p.Protocol == model.ProtocolH2C && strings.Contains(err.Error(), "stream error"): // net/http exports no type for it
		return fmt.Errorf("GET %s: %v; a gRPC server may refuse every GET, so remove health.http", path, err)
	case err != nil:
		return fmt.Errorf("GET %s: %w", path, err)
	case status == http.StatusBadRequest && p.Health.Host == "":
		return fmt.Errorf("GET %s answered %d; if the service answers only to its own name, set health.host", path, status)
	case status < 200 || status >= 400:
		return fmt.Errorf("GET %s answered %d", path, status)
	case to != "" && !p.warned:
		p.warned = true
		p.observer.Warn(fmt.Sprintf("GET %s answers with a redirect (%d), which counts as healthy but proves little; choose a path that answers 200",
			path, status))
	}
	return nil
}

// request returns a GET, or for an h2c service without health.http the health call of gRPC, because some gRPC servers
// reset the stream of any other request. A server without that method answers too.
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

// get returns the status, and where a redirect leads. With secure it asks as a balancer that has ended TLS does.
func (p *httpProbe) get(ctx context.Context, secure bool) (status int, to string, err error) {
	health := p.Health
	req, err := p.request(ctx)
	if err != nil {
		return 0, "", err
	}
	req.Host = cmp.Or(health.Host, req.Host)
	req.Close = true // an idle connection would block a server that has one thread
	req.Header.Set("User-Agent", "forgeyard-health")
	if secure {
		req.Header.Set("X-Forwarded-Proto", "https")
	}
	res, err := p.transport.RoundTrip(req)
	if err != nil {
		return 0, "", noAnswer{err}
	}
	defer res.Body.Close()
	_, _ = io.CopyN(io.Discard, res.Body, 64<<10) // spares the service a broken pipe
	if res.StatusCode/100 == 3 {
		to = res.Header.Get("Location")
	}
	return res.StatusCode, to, nil
}
