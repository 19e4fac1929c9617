// This file defines the domains that a daemon sends to a host, and the request counts that the host sends back.

package wire

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// domainsDigest is the value of Fetch.Digest that asks for an environment's Domains instead of a file.
const domainsDigest = "domains:"

// FetchDomains asks for an environment's domains. The host must have an order for that environment.
func FetchDomains(environment string) Fetch {
	return Fetch{Environment: environment, Digest: domainsDigest}
}

// AsksForDomains reports whether f asks for an environment's Domains, which are sent as JSON.
func (f Fetch) AsksForDomains() bool { return f.Digest == domainsDigest }

// Domains is all that a host needs to serve an environment's domain names. It contains private keys, so an order carries only its digest.
type Domains struct {
	Digest string   `json:"digest"`
	List   []Domain `json:"list"`
	// Routes maps path prefixes to the environments that serve them. Only a keeper with CanRoutes may get it.
	Routes map[string]string `json:"routes,omitempty"`
}

// Domain is one domain name, which may begin with "*.".
type Domain struct {
	Name string    `json:"name"`
	TLS  model.TLS `json:"tls"`
	// Since is when the domain was assigned to the environment. While a domain is being moved, two
	// environments on one host may both have it. The one with the later Since serves it.
	Since      time.Time `json:"since"`
	Thumbprint string    `json:"thumbprint,omitempty"` // the thumbprint of the ACME account, if challenges are to be answered
	PEM        string    `json:"pem,omitempty"`        // the certificate's chain and its key
	// StoredAs is the domain or wildcard under which the certificate is stored in the database, and StoredAt is when it
	// was stored. They let a host notice that it is being sent an outdated certificate after a database restore.
	StoredAs string    `json:"stored_as,omitempty"`
	StoredAt time.Time `json:"stored_at,omitzero"`
	// Newer reports that the certificate in PEM is newer than the one in the database. Only a host sets it, in its local copy.
	Newer bool `json:"newer,omitempty"`
	// Daemons lists the daemons to which requests are forwarded. It is set only for the console's domain (ConsoleSite).
	Daemons []Daemon `json:"daemons,omitempty"`
}

// Ports are where a host serves its domains.
type Ports struct{ HTTP, HTTPS int }

// UsualPorts returns the default ports on which a keeper serves domains.
func UsualPorts() Ports { return Ports{HTTP: 80, HTTPS: 443} }

const portsFormat = "domain-ports=%d,%d"

// Capabilities encodes non-default ports as capabilities, which is how a keeper reports them.
func (p Ports) Capabilities() []Capability {
	if p == UsualPorts() {
		return nil
	}
	return []Capability{Capability(fmt.Sprintf(portsFormat, p.HTTP, p.HTTPS))}
}

// Takes reports whether the given listen address uses the HTTP or the HTTPS port.
func (p Ports) Takes(listen string) bool {
	return strings.HasSuffix(listen, ":"+strconv.Itoa(p.HTTP)) || strings.HasSuffix(listen, ":"+strconv.Itoa(p.HTTPS))
}

// PortsOf returns the HTTP and HTTPS ports on which a host serves its domains.
func PortsOf(h model.Host) Ports {
	for _, c := range h.Capabilities {
		var p Ports
		if _, err := fmt.Sscanf(c, portsFormat, &p.HTTP, &p.HTTPS); err == nil {
			return p
		}
	}
	return UsualPorts()
}

// LatencyBounds returns the upper bounds of Traffic.Within, in seconds. They are part of the protocol.
func LatencyBounds() [10]float64 { return [...]float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 10} }

// Traffic counts the requests that one environment has received since the previous report.
type Traffic struct {
	Requests uint64     `json:"requests"`
	Errors   uint64     `json:"errors,omitempty"` // answers of 500 and above, and requests that hang
	Seconds  float64    `json:"seconds"`          // the sum of the requests' latencies, each measured until the response headers
	Within   [10]uint64 `json:"within"`           // a latency histogram; each request counts in the first bucket of LatencyBounds that it fits
}

// Plausible reports whether the counts in t are consistent and in range. Implausible counts are
// dropped, so that one faulty host cannot keep other hosts' counts from being stored.
func (t Traffic) Plausible() bool {
	const most = 1 << 40
	return t.Requests > 0 && t.Requests < most && t.Errors <= t.Requests && slices.Max(t.Within[:]) <= t.Requests && t.Seconds >= 0 && t.Seconds < most
}

// Add adds other to t.
func (t *Traffic) Add(other Traffic) {
	t.Requests, t.Errors, t.Seconds = t.Requests+other.Requests, t.Errors+other.Errors, t.Seconds+other.Seconds
	for i, n := range other.Within {
		t.Within[i] += n
	}
}
