//go:build e2e

// This file tests and measures routes with real processes, over HTTPS.

package services

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
)

const (
	routedAPI    = "api/production"
	routedUpload = 256 << 10
)

// handleAPI adds the paths of the routed API to the test's service. A version that ends in "bad" fails /api/orders.
func handleAPI(version string, socket http.Handler) {
	upload := func(w http.ResponseWriter, req *http.Request) {
		if n, err := io.Copy(io.Discard, req.Body); err != nil || n != routedUpload {
			w.WriteHeader(http.StatusBadRequest)
		}
		fmt.Fprint(w, version)
	}
	http.HandleFunc("/upload", upload)
	http.HandleFunc("/api/upload", upload)
	http.Handle("/api/socket", socket)
	http.HandleFunc("/api/orders", func(w http.ResponseWriter, _ *http.Request) {
		if strings.HasSuffix(version, "bad") {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprint(w, version)
	})
}

// releaseAPI creates a release of the project api, and returns the arguments that deploy it.
func (m named) releaseAPI(version string) []string {
	exe, err := os.Executable()
	require.NoError(m.t, err)
	text := fmt.Sprintf("run: [%q, service]\nhealth: {http: /up, steady: 0s}\n", exe)
	m.run("release", "create", "api", version, "--file", m.write(model.DefaultServiceFile, text))
	return []string{"env", "deploy", routedAPI, version, "--wait-for-watch"}
}

// deployAPI makes version api-1 live, on a port of its own and without a domain.
func (m named) deployAPI() {
	const file = "name: %s\nhosts: %s\nlisten: %d\nrollout: {watch: 3s}\n"
	m.run("env", "set", m.write("api.yaml", fmt.Sprintf(file, routedAPI, rollouts.Label, freePort(m.t))))
	m.run(m.releaseAPI("api-1")...)
}

func (m named) setRoutes(routes string) {
	const file = "name: %s\nhosts: %s\nrollout: {watch: 0s}\ndomains: [shop.test]\nroutes: %s\n"
	m.run("env", "set", m.write("named.yaml", fmt.Sprintf(file, production, rollouts.Label, routes)))
}

// chatOver holds a WebSocket to a host open for half a second.
func (m named) chatOver(h *fleet.Host, path string) (version string, err error) {
	config, err := websocket.NewConfig("wss://shop.test"+path, "https://shop.test")
	if err != nil {
		return "", err
	}
	conn, err := m.handshake(h, "shop.test")
	if err != nil {
		return "", err
	}
	defer conn.Close()
	c, err := websocket.NewClient(config, conn)
	for i := 0; i < 5 && err == nil; i++ {
		<-time.After(100 * time.Millisecond)
		err = errors.Join(websocket.Message.Send(c, "hello"), websocket.Message.Receive(c, &version))
	}
	return version, err
}

func uploadTo(c *http.Client, url string) (version string, err error) {
	answer, err := c.Post(url, "application/octet-stream", strings.NewReader(strings.Repeat("x", routedUpload)))
	if err != nil {
		return "", err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err == nil && answer.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answers %s", url, answer.Status)
	}
	return string(text), err
}

// trafficBelow sends pages, uploads and WebSockets below a prefix to all hosts, until stop is called. That returns the
// versions that have answered, and the failures. A page of a bad version is no failure.
func (m named) trafficBelow(prefix string) (stop func() ([]string, error)) {
	var visiting sync.WaitGroup
	var mu sync.Mutex
	var versions []string
	var failures error
	ctx, cancel := context.WithCancel(m.t.Context())
	for i, h := range m.Hosts() {
		c := &http.Client{Transport: m.transport(h, i%2 == 0), Timeout: patience}
		for _, ask := range []func() (string, error){
			func() (string, error) {
				version, err := get(c, m.url("shop.test", prefix+"/orders"))
				if strings.HasSuffix(version, "bad") {
					return version, nil
				}
				return version, err
			},
			func() (string, error) { return uploadTo(c, m.url("shop.test", prefix+"/upload")) },
			func() (string, error) { return m.chatOver(h, prefix+"/socket") },
		} {
			visiting.Go(func() {
				for err := error(nil); ctx.Err() == nil && err == nil; <-time.After(20 * time.Millisecond) {
					var version string
					version, err = ask()
					mu.Lock()
					versions, failures = append(versions, version), errors.Join(failures, err)
					mu.Unlock()
				}
			})
		}
	}
	m.t.Cleanup(visiting.Wait)
	return func() ([]string, error) {
		cancel()
		visiting.Wait()
		slices.Sort(versions)
		return slices.Compact(versions), failures
	}
}

func TestOwnerLosesNoRequestWhileItsTargetIsRolledBack(t *testing.T) {
	m := newNamed(t, "shop.test")
	m.awaitReady("shop.test")
	m.deployAPI()
	stopOwner, stopAPI := m.trafficBelow(""), m.trafficBelow("/api")
	m.setRoutes("{/api: " + routedAPI + "}")
	m.run(m.releaseAPI("api-2")...)

	code, out := m.try(m.releaseAPI("api-3-bad")...)
	require.NotZero(t, code, out)
	require.Contains(t, out, "max_errors")
	for _, h := range m.Hosts() {
		c := &http.Client{Transport: m.transport(h, true)}
		m.await("the rollback reaches "+h.Name, func() bool {
			version, _ := get(c, m.url("shop.test", "/api/orders"))
			return version == "api-2"
		})
	}

	versions, err := stopOwner()
	require.NoError(t, err)
	require.Equal(t, []string{"1.0.1"}, versions)
	versions, err = stopAPI()
	require.NoError(t, err)
	require.Subset(t, versions, []string{"api-2", "api-3-bad"})
	require.Contains(t, m.run("env", "logs", routedAPI, "--requests"), "/api/")
	const counted = `SELECT coalesce(sum(errors), 0) > 0 FROM forge.request_counts WHERE environment = $1`
	m.await("the target's graph has the errors", func() bool { return m.holds(counted, routedAPI) })
	require.False(t, m.holds(counted, production))
}

// BenchmarkHTTPSWithRoutes compares the requests a second of the row https with and without eight routes, for a path of
// the owner and for one of a target. It reports the median ratios of alternating rounds.
func BenchmarkHTTPSWithRoutes(b *testing.B) {
	m := newNamed(b, "shop.test")
	m.awaitReady("shop.test")
	m.deployAPI()
	var routes []string
	for _, prefix := range []string{"a", "api", "auth", "admin", "graphql", "hooks", "media", "socket/v2"} {
		routes = append(routes, "/"+prefix+": "+routedAPI)
	}
	t := m.transport(m.Hosts()[0], true)
	ownerURL, targetURL := m.url("shop.test", "/orders"), m.url("shop.test", "/api/orders")
	rate(b, t, ownerURL)
	var plain, owner, target []float64
	for range 11 {
		m.setRoutes("none")
		without := rate(b, t, ownerURL)
		m.setRoutes("{" + strings.Join(routes, ", ") + "}")
		plain = append(plain, without)
		owner = append(owner, rate(b, t, ownerURL)/without)
		target = append(target, rate(b, t, targetURL)/without)
	}
	for unit, rounds := range map[string][]float64{"req/s": plain, "owner-x-plain": owner, "target-x-plain": target} {
		slices.Sort(rounds)
		b.ReportMetric(rounds[len(rounds)/2], unit)
	}
}
