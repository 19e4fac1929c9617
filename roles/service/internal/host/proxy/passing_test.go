// This file tests a host that passes visitors to another, with two real proxies on loopback.

package proxy

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"crypto/tls"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// fleetHost is a proxy with both shared ports, whose balancer connects from loopback.
type fleetHost struct {
	balancedSite
	entry         wire.RelayHost
	table         routes.Table
	plain, secure string
}

func newFleetHost(t *testing.T, name string, table routes.Table) *fleetHost {
	key, err := ecdh.X25519().GenerateKey(rand.Reader)
	require.NoError(t, err)
	state := &routes.HostState{Relay: routes.Relay{Key: key.Bytes()}}
	h := &fleetHost{balancedSite: balancedSite{New(Config{}), t, state}, table: table}
	h.plain, h.secure = h.open(routes.HTTPPort), h.open(routes.HTTPSPort)
	portOf := func(address string) int { return int(netip.MustParseAddrPort(address).Port()) }
	h.entry = wire.RelayHost{
		Name: name, Key: key.PublicKey().Bytes(), Address: netip.MustParseAddr("127.0.0.1"),
		Ports: wire.Ports{HTTP: portOf(h.plain), HTTPS: portOf(h.secure)},
	}
	return h
}

// learn tells the host of the others, and that they run the sites with the given names.
func (h *fleetHost) learn(names string, others ...*fleetHost) {
	site := wire.RemoteSite{Names: strings.Fields(names), Secure: true}
	h.state.Relay.Directory = wire.Directory{}
	for _, other := range others {
		h.state.Relay.Hosts, site.Spare = append(h.state.Relay.Hosts, other.entry), append(site.Spare, other.entry.Name)
	}
	h.state.Relay.Sites = []wire.RemoteSite{site}
	require.NoError(h.t, h.host.Apply(*h.state))
	h.Apply(h.table)
}

// serveBlog answers with the visitor's address and the checksum of the upload, and echoes a WebSocket's bytes.
func serveBlog(w http.ResponseWriter, req *http.Request) {
	if req.Header.Get("Upgrade") == "" {
		sum := crc32.NewIEEE()
		_, _ = io.Copy(sum, req.Body) // The test compares the checksum.
		fmt.Fprintf(w, "blog %s %x", req.Header.Get("X-Forwarded-For"), sum.Sum32())
		return
	}
	if conn, buffered, err := http.NewResponseController(w).Hijack(); err == nil {
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(conn, buffered) // The test compares the echo.
	}
}

const blogNames = "blog.shop.test plain.test"

// twoHosts returns a host that has the balancer and *.shop.test, and another that is the home of the blog.
func twoHosts(t *testing.T, rules wire.Rules) (entrance, home *fleetHost) {
	entry := func(handler http.HandlerFunc, rules wire.Rules, domains ...wire.Domain) routes.Entry {
		process := httptest.NewServer(handler)
		t.Cleanup(process.Close)
		return routes.Entry{
			Route: routes.Route{Version: "1"}, Backend: process.Listener.Addr().String(),
			Domains: domains, Rules: rules,
		}
	}
	serveShop := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "shop") }
	pem := testCertificate(t)
	shop := entry(serveShop, wire.Rules{}, wire.Domain{Name: "*.shop.test", TLS: model.TLSOwn, PEM: pem})
	entrance = newFleetHost(t, "entrance", routes.Table{"shop/production": shop})
	home = newFleetHost(t, "home", routes.Table{"blog/production": entry(serveBlog, rules,
		wire.Domain{Name: "blog.shop.test", TLS: model.TLSAuto, Thumbprint: "print", PEM: pem},
		wire.Domain{Name: "plain.test", TLS: model.TLSNone},
	)})
	entrance.trust("", "127.0.0.1")
	entrance.learn(blogNames, home)
	home.learn("*.shop.test", entrance)
	return entrance, home
}

// clientAt returns a client whose connections come through the host's balancer, from the given address.
func (h *fleetHost) clientAt(visitor string, http2 bool) *http.Client {
	transport := &http.Transport{
		ForceAttemptHTTP2: http2, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
			to, family, own := h.plain, "TCP4", "10.0.0.1"
			if strings.HasSuffix(address, ":443") {
				to = h.secure
			}
			if strings.Contains(visitor, ":") {
				family, own = "TCP6", "fd00::1"
			}
			conn, err := net.Dial("tcp", to)
			if err == nil {
				_, err = fmt.Fprintf(conn, "PROXY %s %s %s 4000 443\r\n", family, visitor, own)
			}
			return conn, err
		},
	}
	h.t.Cleanup(transport.CloseIdleConnections)
	stay := func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return &http.Client{Transport: transport, CheckRedirect: stay}
}

// fetch returns the status and the body of the answer. The headers are given as alternating names and values.
func fetch(t *testing.T, c *http.Client, url string, upload []byte, headers ...string) string {
	req, err := http.NewRequest(http.MethodPost, url, bytes.NewReader(upload))
	require.NoError(t, err)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	req.Host = req.Header.Get("Host")
	res, err := c.Do(req)
	require.NoError(t, err)
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	return strings.TrimSpace(fmt.Sprint(res.StatusCode, " ", string(body)))
}

var blogURLs = []string{"https://blog.shop.test/", "http://plain.test/"}

func TestPassedVisitorMeetsTheSitesOwnAccessRule(t *testing.T) {
	entrance, home := twoHosts(t, wire.Rules{Access: &wire.Access{Addresses: []string{office, "2001:db8::/32"}}})
	for _, url := range blogURLs {
		for _, visitor := range []string{office, "2001:db8::7"} {
			require.Equal(t, "200 blog "+visitor+" 0", fetch(t, entrance.clientAt(visitor, true), url, nil))
		}
		require.Regexp(t, "^403", fetch(t, entrance.clientAt(stranger, true), url, nil, "X-Forwarded-For", office))
	}
	require.Eventually(t, func() bool { return home.takeRecords() != nil }, time.Minute, time.Millisecond)
	require.Empty(t, entrance.takeRecords(), "only the site's own host logs a request")
}

func TestMaintenancePageIsPassedOn(t *testing.T) {
	maintenance := &wire.Maintenance{Page: "back soon", Addresses: []string{office}}
	entrance, _ := twoHosts(t, wire.Rules{Maintenance: maintenance})
	for _, url := range blogURLs {
		require.Equal(t, "503 back soon", fetch(t, entrance.clientAt(stranger, true), url, nil))
		require.Regexp(t, "^200 blog", fetch(t, entrance.clientAt(office, true), url, nil))
	}
}

func TestLargeUploadAndWebSocketArePassedOn(t *testing.T) {
	entrance, _ := twoHosts(t, wire.Rules{})
	upload := bytes.Repeat(noise, 24)
	for _, url := range blogURLs {
		want := fmt.Sprintf("200 blog %s %x", office, crc32.ChecksumIEEE(upload))
		require.Equal(t, want, fetch(t, entrance.clientAt(office, true), url, upload, "Expect", "100-continue"))

		req, err := http.NewRequest(http.MethodGet, url, nil)
		require.NoError(t, err)
		req.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"websocket"}}
		res, err := entrance.clientAt(office, false).Do(req)
		require.NoError(t, err)
		require.Equal(t, http.StatusSwitchingProtocols, res.StatusCode)
		for in, n := bufio.NewReader(res.Body), 0; n < 3; n++ {
			fmt.Fprintln(res.Body.(io.Writer), n)
			echo, err := in.ReadString('\n')
			require.NoError(t, err)
			require.Equal(t, fmt.Sprintln(n), echo)
		}
		require.NoError(t, res.Body.Close())
	}
}

func TestRandomRequestsAndResponsesArePassedOnUnchanged(t *testing.T) {
	compareWithDirect(t, uint64(sample.Count(600, 5_000)), func(t *testing.T, service string) string {
		route := routes.Route{Version: "1", Settings: model.Proxy{RequestLog: new(false)}}
		home := newFleetHost(t, "home", routes.Table{"shop/production": {
			Route: route, Backend: service, Domains: []wire.Domain{{Name: "shop.example", TLS: model.TLSNone}},
		}})
		entrance := newFleetHost(t, "entrance", nil)
		entrance.learn("shop.example", home)
		home.learn("", entrance)
		return entrance.plain
	})
}

func TestEachNameOnAConnectionReachesItsOwnSite(t *testing.T) {
	entrance, _ := twoHosts(t, wire.Rules{})
	c := entrance.clientAt(office, true)
	require.Equal(t, "200 shop", fetch(t, c, "https://www.shop.test/", nil))
	require.Regexp(t, "^421", fetch(t, c, "https://www.shop.test/", nil, "Host", "blog.shop.test"))
	require.Regexp(t, "^200 blog", fetch(t, c, "https://BLOG.shop.test/", nil), "an exact name wins over a wildcard")
	require.Regexp(t, "^421", fetch(t, c, "https://blog.shop.test/", nil, "Host", "www.shop.test"))

	require.Regexp(t, "^200 blog", fetch(t, c, "http://plain.test/", nil))
	require.Equal(t, "308", fetch(t, c, "http://plain.test/", nil, "Host", "www.shop.test"))
	const challenge = "http://plain.test" + challengePath + "abc"
	require.Equal(t, "200 abc.print", fetch(t, c, challenge, nil, "Host", "blog.shop.test"))
	require.Regexp(t, "^404", fetch(t, c, "http://plain.test/", nil, "Host", "unknown.test"))
}

// dribblingConn sends each byte in a packet of its own.
type dribblingConn struct{ net.Conn }

func (c dribblingConn) Write(p []byte) (n int, err error) {
	for ; n < len(p) && err == nil; n++ {
		_, err = c.Conn.Write(p[n : n+1])
	}
	return n, err
}

func TestClientHelloInManyPacketsIsPassedOn(t *testing.T) {
	entrance, _ := twoHosts(t, wire.Rules{})
	c := entrance.clientAt(office, true)
	transport := c.Transport.(*http.Transport)
	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		return dribblingConn{conn}, err
	}
	require.Regexp(t, "^200 blog", fetch(t, c, blogURLs[0], nil))
}

// In this test every connection comes from a host's address, as those of its containers do.
func TestContainerCannotClaimAnotherAddress(t *testing.T) {
	entrance, home := twoHosts(t, wire.Rules{})
	const request = "GET / HTTP/1.1\r\nHost: plain.test\r\nX-Forwarded-For: " + office + "\r\n\r\n"
	for _, senders := range []string{"10.0.0.2", "127.0.0.0/8"} {
		home.trust("", senders)
		require.Equal(t, "200 blog 127.0.0.1 0", home.exchange(home.plain, request))
		require.Regexp(t, "^400", home.exchange(home.plain, headerV1+request))
		require.Equal(t, "closed", home.exchange(home.plain, headerV2+request))
	}

	t.Log("a host's public key does not make a signature")
	field := "\xe6\x00\x40" + string(entrance.entry.Key) + strings.Repeat("x", 32)
	require.Equal(t, "closed", home.exchange(home.plain, signatureV2+"\x21\x11\x00\x4f"+addressesV2+field+request))

	t.Log("a host that has left the fleet cannot state an address")
	home.learn("", newFleetHost(t, "third", nil))
	require.Regexp(t, "^502", fetch(t, entrance.clientAt(office, true), blogURLs[1], nil))
	require.EqualValues(t, 6, home.host.TakeVisits().RefusedHeaders.Count)
}

func TestVisitorIsPassedOnlyOnce(t *testing.T) {
	first, second := newFleetHost(t, "first", nil), newFleetHost(t, "second", nil)
	first.trust("", "127.0.0.1")
	first.learn(blogNames, second)
	second.learn(blogNames, first)
	require.Regexp(t, "^503 .*moving", fetch(t, first.clientAt(office, true), blogURLs[1], nil))
	_, err := first.clientAt(office, true).Get(blogURLs[0])
	require.ErrorContains(t, err, "unrecognized name")
}

func TestHostThatIsDownIsSkippedAndLeavesTheOthersReady(t *testing.T) {
	entrance, home := twoHosts(t, wire.Rules{})
	down := newFleetHost(t, "down", nil)
	down.entry.Ports = wire.Ports{HTTP: 1, HTTPS: 1}
	entrance.learn(blogNames, down)
	require.Regexp(t, "^502", fetch(t, entrance.clientAt(office, true), blogURLs[1], nil))
	require.Equal(t, "200 ready", fetch(t, entrance.clientAt(office, true), "http://plain.test"+model.ReadyPath, nil))
	entrance.learn(blogNames, down, home)
	for _, url := range blogURLs {
		require.Regexp(t, "^200 blog", fetch(t, entrance.clientAt(office, true), url, nil))
	}
}

func TestVisitorsOfAStoppingHostAreAskedToReconnect(t *testing.T) {
	entrance, home := twoHosts(t, wire.Rules{})
	c := entrance.clientAt(office, false)
	for _, entrance.entry.Stopping = range []bool{false, true} {
		home.learn("", entrance)
		res, err := c.Get(blogURLs[0])
		require.NoError(t, err)
		require.NoError(t, res.Body.Close())
		require.Equal(t, entrance.entry.Stopping, res.Close)
	}
}

func TestChallengeWaitsForANameThatTheHostHasYetToLearn(t *testing.T) {
	entrance, _ := twoHosts(t, wire.Rules{})
	synctest.Test(t, func(t *testing.T) {
		h := New(Config{})
		require.NoError(t, h.host.Apply(*entrance.state))
		time.AfterFunc(2*time.Second, func() {
			h.Apply(routes.Table{"new/production": {Domains: []wire.Domain{{Name: "new.test", Thumbprint: "print"}}}})
		})
		sites := h.Handler(routes.HTTPPort)
		require.Equal(t, "abc.print", visitFrom(sites, stranger, "http://new.test"+challengePath+"abc").Body.String())
		require.Equal(t, http.StatusNotFound, visitFrom(sites, stranger, "http://no.test"+challengePath+"abc").Code)
	})
}
