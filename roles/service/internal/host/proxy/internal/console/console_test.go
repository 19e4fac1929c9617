// This file tests the forwarding to daemons that are real TLS servers, some of which are dead, frozen, sick or impostors.

package console

import (
	"bufio"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// site is a test proxy for the console, together with the certificate authority of its daemons.
type site struct {
	*Handler
	t         *testing.T
	url       string
	authority *pki.Authority
}

func newSite(t *testing.T, balancers model.Balancers) site {
	host := edge.NewHost(make(journal.Pending, 1))
	require.NoError(t, host.Apply(routes.HostState{Balancers: balancers}))
	s := site{Handler: New(host), t: t}
	var err error
	s.authority, err = pki.NewAuthority("", pki.AuthorityOptions{})
	require.NoError(t, err)
	server := httptest.NewServer(s.Handler)
	t.Cleanup(server.Close)
	s.url = server.URL
	return s
}

func (s site) daemon(key string, handler http.HandlerFunc) wire.Daemon {
	node := cluster.NewNodeID()
	issued, err := s.authority.Issue(pki.Node(fsm.ClusterID{}, node), pki.Validity{})
	require.NoError(s.t, err)
	identity, err := issued.Identity(s.authority)
	require.NoError(s.t, err)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(s.t, err)
	server := &http.Server{Handler: handler, TLSConfig: identity.ServerTLS(), ErrorLog: log.New(io.Discard, "", 0)}
	go func() { _ = server.ServeTLS(l, "", "") }()
	s.t.Cleanup(func() { _ = server.Close() })
	return wire.Daemon{Node: node.String(), Addresses: []string{l.Addr().String()}, Authorities: string(s.authority.CertPEM()), Key: key}
}

// silent returns a fake daemon that accepts TCP connections but never responds.
func (s site) silent() wire.Daemon {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(s.t, err)
	s.t.Cleanup(func() { _ = l.Close() })
	return wire.Daemon{Node: "silent", Addresses: []string{l.Addr().String()}, Authorities: string(s.authority.CertPEM())}
}

func (s site) dead() wire.Daemon {
	return wire.Daemon{Node: "dead", Addresses: []string{"127.0.0.1:1"}, Authorities: string(s.authority.CertPEM())}
}

func (s site) send(method, body string, header http.Header) (status int, answer string) {
	req, err := http.NewRequest(method, s.url+"/v1/x?a=b;c", strings.NewReader(body))
	require.NoError(s.t, err)
	req.Host, req.Header, req.Close = "console.example.org", header, true
	resp, err := http.DefaultClient.Do(req)
	require.NoError(s.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	require.NoError(s.t, err)
	return resp.StatusCode, string(text)
}

func (s site) problem(method, body string) access.Problem {
	_, text := s.send(method, body, nil)
	var doc access.Document
	require.NoError(s.t, json.Unmarshal([]byte(text), &doc), text)
	return doc.Error
}

func digest(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	fmt.Fprintf(w, "%x", sha256.Sum256(body))
}

func TestDaemonReceivesOnlyTheVerifiedClientAddress(t *testing.T) {
	for name, c := range map[string]struct {
		trusted []string
		header  http.Header
		want    string
	}{
		"no header":                     {want: "key 127.0.0.1"},
		"a forged mark":                 {header: http.Header{access.VisitorHeader: {"key 203.0.113.7"}}, want: "key 127.0.0.1"},
		"the mark as a hop-by-hop name": {header: http.Header{"Connection": {access.VisitorHeader}}, want: "key 127.0.0.1"},
		"a stranger's X-Forwarded-For": {
			[]string{"192.0.2.1"},
			http.Header{
				"X-Forwarded-For": {"203.0.113.7"}, "X-Real-Ip": {"203.0.113.7"}, "Forwarded": {"for=203.0.113.7"},
			},
			"key",
		},
		"a private peer that nobody has listed": {header: http.Header{"X-Forwarded-For": {"203.0.113.7"}}, want: "key"},
		"a balancer after a forged entry":       {[]string{"127.0.0.1"}, http.Header{"X-Forwarded-For": {"192.0.2.9, 203.0.113.7"}}, "key 203.0.113.7"},
	} {
		s := newSite(t, model.Balancers{TrustedProxies: c.trusted})
		s.SetDaemons([]wire.Daemon{s.daemon("key", func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, r.Host, r.RequestURI, r.Header[access.VisitorHeader], r.Header["X-Forwarded-For"], r.Header["Forwarded"], len(r.TLS.PeerCertificates))
		})})
		_, got := s.send(http.MethodGet, "", c.header)
		require.Equal(t, "console.example.org/v1/x?a=b;c["+c.want+"] [] [] 0", got, name)
	}
}

func TestConsoleProxySkipsDeadFrozenAndImpostorDaemons(t *testing.T) {
	s, other := newSite(t, model.Balancers{}), newSite(t, model.Balancers{})
	leak := func(http.ResponseWriter, *http.Request) { t.Error("an impostor has received a request") }
	stranger, renamed := other.daemon("", leak), s.daemon("", leak)
	stranger.Authorities, renamed.Node = string(s.authority.CertPEM()), cluster.NewNodeID().String()
	plain := wire.Daemon{Node: "plain", Addresses: []string{"localhost:1"}}
	require.Empty(t, newDaemons([]wire.Daemon{plain}).targets, "plain HTTP is only for loopback addresses")

	plain.Addresses = s.silent().Addresses
	for name, bad := range map[string]wire.Daemon{
		"dead": s.dead(), "frozen": s.silent(), "frozen without TLS": plain, "of another cluster": stranger, "another node": renamed,
	} {
		for _, body := range []string{"small", strings.Repeat("large", maxBuffered)} {
			s.SetDaemons([]wire.Daemon{bad, s.daemon("", digest)})
			_, got := s.send(http.MethodPost, body, nil)
			require.Equal(t, fmt.Sprintf("%x", sha256.Sum256([]byte(body))), got, name)
			require.NotEqual(t, bad.Node, s.daemons.Load().inOrder()[0].node, "the next request would wait for it again")
		}
	}
}

func TestSickDaemonServesOnlyIfNoOtherCan(t *testing.T) {
	s := newSite(t, model.Balancers{})
	sick := s.daemon("", func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(access.AlternativeHeader) == "true" {
			access.WriteError(w, access.ErrSick)
			return
		}
		fmt.Fprint(w, "sick")
	})
	noDatabase := &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-TEST-001"}
	cutOff := s.daemon("", func(w http.ResponseWriter, _ *http.Request) { access.WriteError(w, noDatabase) })
	healthy := s.daemon("", func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) })
	for want, daemons := range map[string][]wire.Daemon{"healthy": {sick, cutOff, healthy}, "sick": {sick, cutOff, s.dead()}, "FY-TEST-001": {cutOff, s.dead()}} {
		s.SetDaemons(daemons)
		_, got := s.send(http.MethodPost, "healthy", nil)
		require.Contains(t, got, want)
	}
}

func TestMutatingRequestIsNeverSentTwice(t *testing.T) {
	s := newSite(t, model.Balancers{})
	var received atomic.Int32
	for name, fail := range map[string]http.HandlerFunc{
		errLost.Code: func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"FY-TEST-001": func(w http.ResponseWriter, _ *http.Request) {
			access.WriteError(w, &cluster.Error{Kind: cluster.NoQuorum, Code: "FY-TEST-001", OutcomeUnknown: true})
		},
	} {
		s.SetDaemons([]wire.Daemon{s.daemon("", fail), s.daemon("", func(http.ResponseWriter, *http.Request) { received.Add(1) })})
		problem := s.problem(http.MethodPost, "{}")
		require.Equal(t, name, problem.Code)
		require.True(t, problem.OutcomeUnknown)
		require.Zero(t, received.Load())
	}

	s.SetDaemons([]wire.Daemon{s.daemon("", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }), s.daemon("", digest)})
	status, _ := s.send(http.MethodGet, "", nil)
	require.Equal(t, http.StatusOK, status, "a read is repeated")

	for _, daemons := range [][]wire.Daemon{nil, {s.dead()}} {
		s.SetDaemons(daemons)
		problem := s.problem(http.MethodPost, "{}")
		require.Equal(t, errNoDaemon.Code, problem.Code)
		require.False(t, problem.OutcomeUnknown)
	}
}

func TestConsoleRelaysAnUploadRejectionToTheClient(t *testing.T) {
	s := newSite(t, model.Balancers{})
	s.SetDaemons([]wire.Daemon{s.daemon("", func(w http.ResponseWriter, _ *http.Request) { access.WriteError(w, access.ErrDenied) })})
	recorder := httptest.NewRecorder() // Use a recorder, because a real client could lose the response while it is still writing the request.
	s.ServeHTTP(recorder, httptest.NewRequest(http.MethodPut, "/v1/x", strings.NewReader(strings.Repeat("x", 32<<20))))
	require.Equal(t, http.StatusForbidden, recorder.Code, recorder.Body.String())
}

func TestStreamIsUnbufferedAndSurvivesAChangeOfTheDaemonList(t *testing.T) {
	s := newSite(t, model.Balancers{})
	lines, ended := make(chan string, 1), make(chan struct{})
	s.SetDaemons([]wire.Daemon{s.daemon("", func(w http.ResponseWriter, r *http.Request) {
		defer close(ended)
		for {
			select {
			case line := <-lines:
				fmt.Fprint(w, line)
				_ = http.NewResponseController(w).Flush()
			case <-r.Context().Done():
				return
			}
		}
	})})
	lines <- "first\n"
	resp, err := http.Get(s.url)
	require.NoError(t, err)
	reader := bufio.NewReader(resp.Body)
	first, err1 := reader.ReadString('\n')
	s.SetDaemons([]wire.Daemon{s.dead()})
	lines <- "second\n"
	second, err2 := reader.ReadString('\n')
	require.NoError(t, err1)
	require.NoError(t, err2)
	require.Equal(t, "first\nsecond\n", first+second)
	require.NoError(t, resp.Body.Close())
	<-ended
}
