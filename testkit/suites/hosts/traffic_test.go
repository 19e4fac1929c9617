// This file sends steady traffic through the balancer, from the test's own process, and records the result of each request.

//go:build hosts

package hosts

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	// visitorAddress is the address of the test's process in the lab's network.
	visitorAddress  = "10.0.0.1"
	requestInterval = 250 * time.Millisecond
	requestTimeout  = 10 * time.Second
)

// stream is one kind of simulated visitor, which sends a steady stream of requests.
type stream string

const (
	shopPages  stream = "the shop's pages"
	shopReader stream = "the shop's pages over one connection"
	shopOrders stream = "orders"
	blogPages  stream = "the blog's pages"
)

type request struct {
	stream stream
	id     int
	began  time.Time
	err    error
}

func (r request) String() string {
	return fmt.Sprintf("%s at %s: %v", r.stream, r.began.Format("15:04:05.0"), r.err)
}

// traffic is a load generator. Every requestInterval it starts one request of each kind, without waiting for earlier requests to finish.
type traffic struct {
	lab      *lab
	reader   *http.Client // This client keeps its connection open between requests.
	mu       sync.Mutex
	finished []request
}

// browser returns a client that reaches every domain through the balancer.
func (l *lab) browser(keepAlive bool) *http.Client {
	authority, err := os.ReadFile(filepath.Join(l.dir, "share", "visitors.crt"))
	require.NoError(l.t, err)
	roots := x509.NewCertPool()
	require.True(l.t, roots.AppendCertsFromPEM(authority))
	dial := func(context.Context, string, string) (conn net.Conn, err error) {
		err = l.inNetwork(func() (err error) {
			conn, err = net.DialTimeout("tcp", addressOf(outside)+":443", requestTimeout)
			return err
		})
		return conn, err
	}
	transport := &http.Transport{DialContext: dial, TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: !keepAlive, ForceAttemptHTTP2: keepAlive}
	l.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: requestTimeout}
}

// fetch returns the body of an answer with the status 200.
func fetch(client *http.Client, url string, header http.Header) (string, error) {
	req, err := http.NewRequest(http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	req.Header = header
	resp, err := client.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %.80q", resp.Status, body)
	}
	return string(body), err
}

func (l *lab) startTraffic() *traffic {
	tr := &traffic{lab: l, reader: l.browser(true)}
	fresh := l.browser(false)
	var senders sync.WaitGroup
	l.t.Cleanup(senders.Wait)
	send := func(s stream, id int, client *http.Client, url string) {
		senders.Go(func() {
			r := request{stream: s, id: id, began: time.Now()}
			_, r.err = fetch(client, url, http.Header{})
			tr.mu.Lock()
			defer tr.mu.Unlock()
			tr.finished = append(tr.finished, r)
		})
	}
	senders.Go(func() {
		ticks := time.Tick(requestInterval)
		for id := 1000; ; id++ {
			select {
			case <-l.t.Context().Done():
				return
			case <-ticks:
			}
			send(shopPages, id, fresh, "https://shop.example.org/up")
			send(shopReader, id, tr.reader, "https://shop.example.org/up")
			send(shopOrders, id, fresh, fmt.Sprint("https://shop.example.org/cgi-bin/order?", id))
			send(blogPages, id, fresh, "https://blog.example.org/up")
		}
	})
	return tr
}

// readersHost returns the host to which the requests of the HTTP client tr.reader currently go.
func (tr *traffic) readersHost() int {
	name, err := fetch(tr.reader, "https://shop.example.org/host", http.Header{})
	require.NoError(tr.lab.t, err)
	i := slices.IndexFunc(allMachines, func(host int) bool { return machineNames[host]+"\n" == name })
	require.GreaterOrEqual(tr.lab.t, i, 0, name)
	return allMachines[i]
}

// requests returns the finished requests on the given streams, omitting those that began before the given time.
func (tr *traffic) requests(since time.Time, streams ...stream) []request {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(tr.finished), func(r request) bool { return r.began.Before(since) || !slices.Contains(streams, r.stream) })
}

// failures is like requests, but returns only those that have failed.
func (tr *traffic) failures(since time.Time, streams ...stream) []request {
	return slices.DeleteFunc(tr.requests(since, streams...), func(r request) bool { return r.err == nil })
}

// continueUntil keeps the test traffic running until all requests that began before "end" have finished.
func (tr *traffic) continueUntil(end time.Time) {
	end = end.Add(requestTimeout)
	require.Eventually(tr.lab.t, func() bool { return len(tr.requests(end, shopPages)) > 0 }, max(0, time.Until(end))+time.Minute, requestInterval)
}

// report logs, for each kind of traffic, how many requests have failed since the event, and when the first and last of them began.
func (tr *traffic) report(event string, since time.Time) {
	for _, s := range []stream{shopPages, shopReader, shopOrders, blogPages} {
		failed, span := tr.failures(since, s), ""
		if len(failed) > 0 {
			byStart := func(a, b request) int { return a.began.Compare(b.began) }
			first, last := slices.MinFunc(failed, byStart), slices.MaxFunc(failed, byStart)
			span = fmt.Sprintf(", from %.1f to %.1f s (%v)", first.began.Sub(since).Seconds(), last.began.Sub(since).Seconds(), last.err)
		}
		tr.lab.t.Logf("figure: %s: %s: %d of %d failed%s", event, s, len(failed), len(tr.requests(since, s)), span)
	}
}
