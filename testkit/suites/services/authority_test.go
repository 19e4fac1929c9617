//go:build e2e

// This file sets up Pebble (an ACME test server), its DNS and a relay in front of it, all on loopback. The relay counts, delays and refuses requests.

package services

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

// These are the steps of an ACME order, named by the prefixes of Pebble's URL paths.
const (
	stepOrder     = "/order-plz"
	stepChallenge = "/chalZ/"
	stepFinalize  = "/finalize-order/"
	stepDownload  = "/certZ/"
)

// The test certificate authority cannot validate the first domain, and answers ACME orders for the second with 429.
const unreachable, limited = "unreachable.test", "limited.test"

type authority struct {
	pebble  http.Handler
	root    *x509.Certificate
	options fleet.Options

	mu       sync.Mutex
	lookups  int
	orders   map[string]int // the number of ACME orders, by domain name
	issued   int
	began    time.Time       // when the last ACME order began
	took     time.Duration   // the time from the last ACME order to its certificate's download
	held     map[string]bool // The field "held" names the ACME steps whose next response blocks until the test signals the channel "resume".
	resume   chan struct{}
	renewNow bool // the next renewal information names a time in the past, so the renewal is due at once
}

func freePort(t testing.TB) uint16 {
	l, err := net.Listen("tcp", "127.0.0.11:0")
	require.NoError(t, err)
	defer l.Close()
	return l.Addr().(*net.TCPAddr).AddrPort().Port()
}

func startAuthority(t testing.TB) *authority {
	t.Setenv("PEBBLE_VA_NOSLEEP", "1")
	t.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	t.Setenv("PEBBLE_AUTHZREUSE", "0")
	a := &authority{orders: map[string]int{}, options: fleet.Options{Secrets: true, HTTPPort: freePort(t), HTTPSPort: freePort(t)}}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() { _ = dns.ActivateAndServe(l, nil, a) }()

	quiet, store := log.New(io.Discard, "", 0), db.NewMemoryStore()
	// Use short-lived certificates to keep the tests fast, because a renewal waits for at least 1% of the certificate's lifetime.
	signer := ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: 1000}})
	validator := va.New(quiet, int(a.options.HTTPPort), int(a.options.HTTPSPort), false, l.Addr().String(), store)
	front := wfe.New(quiet, store, validator, signer, []string{"authority.test"}, false, false, 0, 0)
	a.pebble, a.root = front.Handler(), signer.GetRootCert(0).Cert
	relay := httptest.NewTLSServer(a)
	t.Cleanup(relay.Close)
	a.options.ACME = fmt.Sprintf(`(email: "ops@shop.test", directory: %q, ca: %q)`, relay.URL+wfe.DirectoryPath, writeCertificate(t, relay.Certificate()))
	return a
}

func writeCertificate(t testing.TB, c *x509.Certificate) string {
	file := filepath.Join(t.TempDir(), "root.crt")
	require.NoError(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}), 0o644))
	return file
}

// with calls the given function while holding the certificate authority's lock.
func (a *authority) with(change func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	change()
}

// ServeDNS answers queries with the hosts' addresses in round-robin order. Pebble, the test ACME
// server, validates each challenge three times, and so reaches every host.
func (a *authority) ServeDNS(w dns.ResponseWriter, question *dns.Msg) {
	answer := new(dns.Msg).SetReply(question)
	if q := question.Question[0]; q.Qtype == dns.TypeA && q.Name != unreachable+"." {
		a.with(func() {
			a.lookups++
			answer.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, byte(11+a.lookups%cmp.Or(a.options.Hosts, 3)))}}
		})
	}
	_ = w.WriteMsg(answer)
}

func orderedName(req *http.Request) string {
	body, _ := io.ReadAll(req.Body)
	req.Body = io.NopCloser(bytes.NewReader(body))
	var signed struct{ Payload string }
	var order struct{ Identifiers []struct{ Value string } }
	_ = json.Unmarshal(body, &signed)
	payload, _ := base64.RawURLEncoding.DecodeString(signed.Payload)
	if json.Unmarshal(payload, &order) != nil || len(order.Identifiers) != 1 {
		return ""
	}
	return order.Identifiers[0].Value
}

// ServeHTTP relays a request to Pebble, the ACME test server. Any injected delay comes after Pebble
// has acted on the request, because that is the harder case for a coordinator that takes over.
func (a *authority) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	path, name, answer := req.URL.Path, orderedName(req), httptest.NewRecorder()
	renew := false
	a.with(func() {
		if path == stepOrder {
			a.orders[name]++
			a.began = time.Now()
		}
		if strings.Contains(path, "renewalInfo") {
			renew, a.renewNow = a.renewNow, false
		}
	})
	switch {
	case name == limited:
		answer.Header().Set("Content-Type", "application/problem+json")
		answer.Header().Set("Retry-After", "7200")
		answer.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprint(answer, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many certificates"}`)
	case renew:
		answer.Header().Set("Content-Type", "application/json")
		fmt.Fprint(answer, `{"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}`)
	// Suggest a renewal window far in the future. The certificates are so short-lived that the window
	// suggested by Pebble, the test CA, could trigger a renewal during the test.
	case strings.Contains(path, "renewalInfo"):
		answer.Header().Set("Content-Type", "application/json")
		fmt.Fprint(answer, `{"suggestedWindow": {"start": "2090-01-01T00:00:00Z", "end": "2090-01-02T00:00:00Z"}}`)
	default:
		a.pebble.ServeHTTP(answer, req)
	}
	var held chan struct{}
	a.with(func() {
		if strings.HasPrefix(path, stepFinalize) && answer.Code == http.StatusOK {
			a.issued++
		} else if strings.HasPrefix(path, stepDownload) {
			a.took = time.Since(a.began)
		}
		for step := range a.held {
			if strings.HasPrefix(path, step) {
				delete(a.held, step)
				held = a.resume
			}
		}
	})
	if held != nil {
		select {
		case <-held:
		case <-req.Context().Done():
		}
	}
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = answer.Body.WriteTo(w)
}
