// This file tests what a load balancer sees while a host starts, and while it shuts down in an orderly way.

package host_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const blog = "blog/production"

// addDomain gives the environment a domain without TLS, and waits until the host serves it.
func (d *daemon) addDomain(name string) {
	text, err := json.Marshal(wire.Domains{Digest: name, List: []wire.Domain{{Name: name, TLS: model.TLSNone}}})
	require.NoError(d.t, err)
	d.with(func() { d.blobs[wire.FetchDomains(d.name).Digest] = text })
	d.domains = name
	d.order(nil)
	d.await("the domain is served", func(r wire.Report) bool { return r.Domains == name })
}

// observe returns the HTTP statuses of the host's readiness check, of each test domain, and of shop's
// own `listen` port, as one string. Status 0 means that the port is closed.
func (s simulation) observe() string {
	shopStatus, _ := s.host.Visit("http://shop.test/")
	blogStatus, _ := s.host.Visit("http://blog.test/")
	ownStatus, _ := s.host.Request(shop)
	return fmt.Sprintf("check %d, shop %d, blog %d, own port %d", s.host.CheckReadiness(), shopStatus, blogStatus, ownStatus)
}

// addBlog deploys a second application, and gives both a domain.
func (s simulation) addBlog(words ...string) *daemon {
	other := s.about(blog)
	other.deploy(other.instance("b", ":8081", model.Service{Run: append([]string{"serve"}, words...)}, nil), 0)
	s.addDomain("shop.test")
	other.addDomain("blog.test")
	return other
}

func TestPortsOpenWhenTheirServicesAnswer(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.deploy(s.web("2", "take=20s"), 0)
		s.addBlog("take=10s")
		s.host.Reboot()
		<-time.After(9 * time.Second)
		require.Equal(t, "check 0, shop 0, blog 0, own port 0", s.observe())
		<-time.After(4 * time.Second)
		require.Equal(t, "check 503, shop 503, blog 200, own port 0", s.observe())
		<-time.After(10 * time.Second)
		require.Equal(t, "check 200, shop 200, blog 200, own port 200", s.observe())
	})
}

func TestBootingHostWaitsOnlyAMinuteForABrokenService(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.host.SetSecret(shop, "TOKEN", "right")
		s.deploy(s.instance("2", ":8080", model.Service{Run: []string{"serve", "reject=TOKEN"}, Secrets: []string{"TOKEN"}}, nil), 0)
		s.addDomain("shop.test")
		s.host.SetSecret(shop, "TOKEN", "wrong")
		s.host.Reboot()
		<-time.After(59 * time.Second)
		require.Equal(t, "check 0, shop 0, blog 0, own port 0", s.observe())
		<-time.After(2 * time.Second)
		require.Equal(t, "check 200, shop 503, blog 404, own port 503", s.observe())
	})
}

func TestLaggingHostOpensItsPortOnlyOnceTheServiceResponds(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		other := s.about(blog)
		other.decide(other.rollout(other.instance("b", ":8081", model.Service{Run: []string{"serve", "take=10s"}}, nil)), 0)
		s.until("the port opens", func() bool {
			status, _ := s.host.Request(blog)
			require.Contains(t, []int{0, http.StatusOK}, status)
			return status != 0
		})
	})
}

func TestShutdownWaitsOnlyIfALoadBalancerChecksTheHost(t *testing.T) {
	for name, c := range map[string]struct {
		checked     bool
		visitorsFor time.Duration
		want        time.Duration
	}{
		"no balancer":                 {false, time.Minute, 0},
		"a site without visitors":     {true, 0, 17 * time.Second},
		"a slow balancer":             {true, 20 * time.Second, 23 * time.Second},
		"visitors that do not use it": {true, time.Minute, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				s.addDomain("shop.test")
				require.Equal(t, http.StatusOK, s.host.CheckReadiness())
				if !c.checked {
					<-time.After(61 * time.Second)
				}
				began, took := time.Now(), make(chan time.Duration, 1)
				go func() { s.host.StopKeeper(); took <- time.Since(began) }()
				for <-time.After(time.Millisecond); time.Since(began) < c.want-time.Second; <-time.After(500 * time.Millisecond) {
					require.Equal(t, http.StatusServiceUnavailable, s.host.CheckReadiness())
					if time.Since(began) < c.visitorsFor {
						status, _ := s.host.Visit("http://shop.test/")
						require.Equal(t, http.StatusOK, status)
					}
				}
				require.InDelta(t, c.want, <-took, float64(time.Second))
				require.Empty(t, s.host.Running(shop))
			})
		})
	}
}

func TestEachServiceGetsItsFullDrainTimeAtKeeperShutdown(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const database, pooler, api, worker = "shop/database", "shop/pooler", "shop/api", "shop/worker"
		deploy := func(name, listen string, protocol model.Protocol, uses string) {
			d := s.about(name)
			service := model.Service{Run: []string{"serve", "ignore-sigterm"}, Protocol: protocol, Drain: model.Duration(5 * time.Minute)}
			i := d.instance("1", listen, service, nil)
			if uses != "" {
				i.Revision.Uses, i.Revision.Addresses = map[string]string{"used": uses}, map[string]string{"used": "10.1.0.1:1"}
			}
			d.deploy(i, 0)
		}
		deploy(database, ":5432", model.ProtocolTCP, "")
		deploy(pooler, ":6432", model.ProtocolTCP, database)
		deploy(api, ":8081", "", pooler)
		deploy(worker, "", "", api)

		began, stopped := time.Now(), make(chan struct{})
		go func() { s.host.StopKeeper(); close(stopped) }()
		for i, name := range []string{worker, api, pooler, database} {
			for len(s.host.Running(name)) > 0 {
				<-time.After(time.Second)
			}
			require.InDelta(t, time.Duration(i+1)*5*time.Minute, time.Since(began), float64(2*time.Second), name)
		}
		<-stopped
	})
}

func TestProxyProcessAppliesTheKeepersBalancerSettings(t *testing.T) {
	m := newMachine(t)
	m.option = strings.TrimPrefix(m.listen(), ":") // Make the keeper serve the domains on the test's public port.
	m.startKeeper()
	m.startLink()
	own, err := fleet.FreeAddress("tcp")
	require.NoError(t, err)
	m.deploy(m.instance("1", own.String(), m.webService(), nil), 0)
	m.addDomain("127.0.0.1")
	pid := m.servingPID()
	seesVisitor := func() bool {
		conn, err := net.Dial("tcp", m.public)
		require.NoError(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "PROXY TCP4 192.0.2.7 10.0.0.1 4000 80\r\nGET /headers HTTP/1.0\r\nHost: 127.0.0.1\r\n\r\n")
		require.NoError(t, err)
		answer, _ := io.ReadAll(conn) // The error is ignored, because the proxy may reset a connection that it refuses.
		return strings.Contains(string(answer), " 192.0.2.7 ")
	}
	logged := func(text string) bool {
		log, err := os.ReadFile(m.keeperLog)
		require.NoError(t, err)
		return strings.Contains(string(log), text)
	}
	file := filepath.Join(m.dir, model.BalancersFile)
	require.False(t, seesVisitor())
	m.await("the refusal is shown", func(r wire.Report) bool {
		return strings.Contains(r.Warning, "PROXY headers (1 so far, the last from 127.0.0.1)")
	})
	require.NoError(t, atomicfile.Write(file, []byte("\ufeff{\"proxy_protocol\": [\"127.0.0.1\"]}\r\n"), 0o644))
	m.until("the header is accepted", seesVisitor)

	require.Equal(t, "ready\n", m.get(model.ReadyPath))
	require.NoError(t, m.keeper.Signal(syscall.SIGUSR2))
	m.until("the hand-over", func() bool {
		done := logged("took over from the last binary")
		m.client.CloseIdleConnections()
		require.Equal(t, "ready\n", m.get(model.ReadyPath), "a hand-over is neither a stop nor a start")
		return done
	})
	require.True(t, seesVisitor())

	require.NoError(t, atomicfile.Write(file, []byte(`{"proxy_protocol": ["balancer"]}`), 0o644))
	m.until("the file is refused", func() bool { return logged("the proxy keeps its settings") })
	require.True(t, seesVisitor())

	require.NoError(t, os.Remove(file))
	m.until("the header is refused", func() bool { return !seesVisitor() })
	require.Equal(t, pid, m.servingPID())

	require.NoError(t, m.keeper.Signal(syscall.SIGTERM))
	m.until("the keeper has learned of the checks", func() bool { return logged("waiting for the balancer") })
	require.Equal(t, "503 <nil>", m.get(model.ReadyPath))
	require.Equal(t, "1", m.get("/"))
	// Kill the keeper instead of letting it finish waiting for the load balancer.
	// TestShutdownWaitsOnlyIfALoadBalancerChecksTheHost tests the full wait in virtual time.
	require.NoError(t, m.keeper.Kill())
	m.awaitEnd(pid)
}
