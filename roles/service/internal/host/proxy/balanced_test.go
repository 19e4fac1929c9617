// This file tests the HTTP and HTTPS ports as a load balancer uses them: its health checks, and the PROXY protocol.

package proxy

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	headerV1    = "PROXY TCP4 192.168.7.7 10.0.0.1 4000 80\r\n"
	signatureV2 = "\r\n\r\n\x00\r\nQUIT\n"
	addressesV2 = "\xc0\xa8\x07\x07\x0a\x00\x00\x01\x0f\xa0\x00\x50" // the same addresses as in headerV1, in the binary format of version 2
	headerV2    = signatureV2 + "\x21\x11\x00\x0c" + addressesV2
	localV2     = signatureV2 + "\x20\x00\x00\x00"
	forgedVisit = "GET / HTTP/1.1\r\nHost: shop.test\r\nX-Forwarded-For: 203.0.113.66\r\n\r\n"
)

// balancedSite is a test proxy for shop.test. The service behind it responds with the X-Forwarded-For header that it has received.
type balancedSite struct {
	*Proxy
	t     *testing.T
	state *routes.HostState
}

func newBalancedSite(t *testing.T) balancedSite {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hints" {
			w.WriteHeader(http.StatusEarlyHints)
		}
		_, _ = io.WriteString(w, r.Header.Get("X-Forwarded-For"))
	}))
	t.Cleanup(service.Close)
	h := New(Config{})
	h.Apply(routes.Table{"shop/production": {
		Route: routes.Route{Version: "1"}, Backend: service.Listener.Addr().String(),
		Domains: []wire.Domain{{Name: "shop.test", TLS: model.TLSNone}, {Name: "www.shop.test", TLS: model.TLSAuto, Thumbprint: "print", PEM: testCertificate(t)}},
	}})
	return balancedSite{h, t, new(routes.HostState)}
}

// testCertificate returns a certificate with its key.
func testCertificate(t *testing.T) string {
	server := httptest.NewTLSServer(nil)
	server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	require.NoError(t, err)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	return string(certificate) + string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}))
}

func (s balancedSite) setReadiness(r routes.Readiness) {
	s.state.Readiness = r
	require.NoError(s.t, s.host.Apply(*s.state))
}

func (s balancedSite) trust(trusted, senders string) {
	s.state.Balancers = model.Balancers{TrustedProxies: strings.Fields(trusted), ProxyProtocol: strings.Fields(senders)}
	require.NoError(s.t, s.host.Apply(*s.state))
}

func (s balancedSite) open(port routes.PortName) (address string) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(s.t, err)
	server := s.Serve(listener, port)
	s.t.Cleanup(func() { server.Close(); server.Drain(context.Background(), 0) })
	return listener.Addr().String()
}

// exchange sends text on a new connection, and returns the answer's status and body, or "closed".
func (s balancedSite) exchange(address, text string) string {
	conn, err := net.Dial("tcp", address)
	require.NoError(s.t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, text)
	require.NoError(s.t, err)
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return "closed"
	}
	body, _ := io.ReadAll(res.Body) // A read error is ignored, because the caller checks the body.
	return strings.TrimSpace(res.Status[:4] + string(body))
}

// secureClient opens each connection with a PROXY protocol header, and then speaks HTTP/2 to www.shop.test.
func (s balancedSite) secureClient(address, header string, dials *int) *http.Client {
	transport := &http.Transport{
		ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(context.Context, string, string) (net.Conn, error) {
			*dials++
			conn, err := net.Dial("tcp", address)
			if err == nil {
				_, err = io.WriteString(conn, header)
			}
			return conn, err
		},
	}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

func TestReadinessCheckWorksWithoutAHostHeader(t *testing.T) {
	s := newBalancedSite(t)
	s.trust("", "127.0.0.1")
	address := s.open(routes.HTTPPort)
	for readiness, want := range map[routes.Readiness]string{routes.Ready: "200 ready", routes.Starting: "503 starting", routes.Stopping: "503 stopping", routes.Degraded: "503 degraded"} {
		s.setReadiness(readiness)
		for _, check := range []string{
			"GET PATH HTTP/1.0", "OPTIONS PATH HTTP/1.0", "GET PATH HTTP/1.1", "GET PATH?from=lb HTTP/1.0", "GET PATH HTTP/1.1\r\nHost: 10.0.0.31",
			"GET PATH HTTP/1.1\r\nHost: www.shop.test", "GET PATH HTTP/1.1\r\nX-Forwarded-Host: a",
			localV2 + "GET PATH HTTP/1.0", headerV1 + "GET PATH HTTP/1.1",
		} {
			require.Equal(t, want, s.exchange(address, strings.Replace(check, "PATH", model.ReadyPath, 1)+"\r\n\r\n"), "%q", check)
		}
	}
	require.Equal(t, routes.Visits{Checks: 36}, s.host.TakeVisits())
	require.Contains(t, s.exchange(address, "GET / HTTP/1.1\r\n\r\n"), "400")
	require.Empty(t, s.takeRecords(), "checks are not in the request log")
}

func TestProxyProtocolSetsTheClientAddressOnlyFromListedPeers(t *testing.T) {
	s := newBalancedSite(t)
	ports := []string{s.open(routes.HTTPPort), s.open("shop/production")}
	extended := signatureV2 + "\x21\x11\x02\x0c" + addressesV2 + "\x04\x01\xfd" + strings.Repeat("x", 509)
	const refused = "400 400 Bad Request"
	for _, c := range []struct{ name, trusted, senders, header, want string }{
		{"version 1", "", "127.0.0.1", headerV1, "200 192.168.7.7"},
		{"version 1 with IPv6", "", "127.0.0.0/8", "PROXY TCP6 2001:db8::7 2001:db8::1 4000 80\r\n", "200 2001:db8::7"},
		{"version 2", "", "::ffff:127.0.0.1", headerV2, "200 192.168.7.7"},
		{"version 2 with long extensions", "", "127.0.0.1", extended, "200 192.168.7.7"},
		{"no header", "", "127.0.0.1", "", "200 127.0.0.1"},
		{"LOCAL", "", "127.0.0.1", localV2, "200 127.0.0.1"},
		{"LOCAL with addresses", "", "127.0.0.1", signatureV2 + "\x20\x11\x00\x0c" + addressesV2, "200 127.0.0.1"},
		{"UNKNOWN", "", "127.0.0.1", "PROXY UNKNOWN\r\n", "200 127.0.0.1"},
		{"a trusted proxy in front of the balancer", "192.168.7.7", "127.0.0.1", headerV2, "200 203.0.113.66, 192.168.7.7"},
		{"the balancer is trusted, and its visitor is not", "127.0.0.1", "127.0.0.1", headerV2, "200 192.168.7.7"},
		{"a second header from the visitor", "", "127.0.0.1", headerV2 + "PROXY TCP4 203.0.113.66 10.0.0.1 1 80\r\n", refused},
		{"a peer that is not listed", "", "127.0.0.2", headerV1, refused},
		{"the setting is off", "", "", headerV1, refused},
		{"a malformed header", "", "127.0.0.1", "PROXY TCP4 visitor\r\n", "closed"},
	} {
		s.trust(c.trusted, c.senders)
		for _, address := range ports {
			require.Equal(t, c.want, s.exchange(address, c.header+forgedVisit), c.name)
			require.Equal(t, !strings.HasPrefix(c.want, "200"), s.host.TakeVisits().RefusedHeaders.Count == 1, c.name)
		}
	}
	s.trust("", "127.0.0.1")
	require.Equal(t, "200 token.print", s.exchange(ports[0], headerV2+"GET "+challengePath+"token HTTP/1.1\r\nHost: www.shop.test\r\n\r\n"))
	var requests []byte
	for _, r := range s.takeRecords() {
		requests = append(requests, r.Record.Requests...)
	}
	require.Contains(t, string(requests), `"client":"192.168.7.7"`)

	for _, wrong := range []string{"private", "lb.example.org", "10.0.0.1:80", "0.0.0.0/0", "::/0"} {
		err := s.host.Apply(routes.HostState{Balancers: model.Balancers{ProxyProtocol: []string{wrong}}})
		require.Error(t, err, wrong)
	}
}

func TestEarlyHintsAreNotSentToHTTP10Clients(t *testing.T) {
	s := newBalancedSite(t)
	address := s.open(routes.HTTPPort)
	require.Equal(t, "103", s.exchange(address, "GET /hints HTTP/1.1\r\nHost: shop.test\r\n\r\n"))
	require.Equal(t, "200 127.0.0.1", s.exchange(address, "GET /hints HTTP/1.0\r\nHost: shop.test\r\n\r\n"))
}

func TestHostThatIsNotReadyClosesClientConnections(t *testing.T) {
	t.Run("plain answers", func(t *testing.T) { checkShedding(t, "/") })
	t.Run("early hints", func(t *testing.T) { checkShedding(t, "/hints") })
}

func checkShedding(t *testing.T, page string) {
	s := newBalancedSite(t)
	s.trust("", "127.0.0.1")
	var dials int
	client := s.secureClient(s.open(routes.HTTPSPort), headerV2, &dials)
	get := func(path string) string {
		res, err := client.Get("https://www.shop.test" + path)
		require.NoError(t, err)
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.Equal(t, 2, res.ProtoMajor)
		return string(body)
	}
	reconnects := func() bool {
		require.Equal(t, "192.168.7.7", get(page))
		before := dials
		for range 5 { // Try several requests, because the server's GOAWAY frame may arrive only after the next request was sent.
			get(page)
		}
		return dials > before
	}
	require.False(t, reconnects())
	s.setReadiness(routes.Degraded)
	require.False(t, reconnects(), "without a balancer they would only come back")
	s.setReadiness(routes.Stopping)
	require.True(t, reconnects())
	s.setReadiness(routes.Degraded)
	require.Equal(t, "degraded\n", get(model.ReadyPath))
	require.True(t, reconnects())
}

func TestFailedRequestClosesItsConnectionWhenTheHostIsNotReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, w := New(Config{}), httptest.NewRecorder()
		h.environment("shop/production").upstream.Set("", routes.Route{Hold: true})
		visitWith(h.Handler(routes.HTTPPort), http.MethodGet, model.ReadyPath, nil)
		time.AfterFunc(routes.HoldLimit/2, func() { require.NoError(t, h.host.Apply(routes.HostState{Readiness: routes.Degraded})) })
		h.environment("shop/production").ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/", nil))
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.Equal(t, "close", w.Header().Get("Connection"))
	})
}

func TestUnresponsiveProcessGetsRequestsUntilItsHostLeavesTheBalancer(t *testing.T) {
	for name, c := range map[string]struct {
		readiness              routes.Readiness
		balanced, unresponsive bool
		recovers               bool // the process recovers while the request waits
		want                   int
	}{
		"the host has left":       {routes.Degraded, true, true, false, http.StatusServiceUnavailable},
		"the process recovers":    {routes.Degraded, true, true, true, http.StatusOK},
		"another application":     {routes.Degraded, true, false, false, http.StatusOK},
		"there is no balancer":    {routes.Degraded, false, true, false, http.StatusOK},
		"no other host is better": {routes.Ready, true, true, false, http.StatusOK},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				h, w := New(Config{Transport: http.NewFileTransportFS(fstest.MapFS{"page": {}})}), httptest.NewRecorder()
				r := h.environment("shop/production")
				r.upstream.Set("shop", routes.Route{Unresponsive: c.unresponsive})
				require.NoError(t, h.host.Apply(routes.HostState{Readiness: c.readiness}))
				if c.balanced {
					visitWith(h.Handler(routes.HTTPPort), http.MethodGet, model.ReadyPath, nil)
				}
				if c.recovers {
					time.AfterFunc(routes.HoldLimit/2, func() { r.upstream.Set("shop", routes.Route{}) })
				}
				r.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/page", nil))
				require.Equal(t, c.want, w.Code)
				require.Equal(t, c.want != http.StatusOK, w.Header().Get("Connection") == "close")
			})
		})
	}
}
