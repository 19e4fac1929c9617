// This file runs the balancer's configuration in a real HAProxy, on loopback.

//go:build hosts

package neighbours

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	checkPath      = "/ready"
	visitorAddress = "127.0.0.9"
	proxySignature = "\r\n\r\n\x00\r\nQUIT\n"
)

// backend is a test server behind the balancer. Its response contains the server's address, and the client address from the PROXY protocol header.
type backend struct {
	net.Listener
	unready              atomic.Bool
	checks, failedChecks atomic.Int32
	checkHadHost         atomic.Bool
	checkHadProxyHeader  atomic.Bool
}

func startBackend(t *testing.T, address string) *backend {
	listener, err := net.Listen("tcp", address)
	require.NoError(t, err)
	b := &backend{Listener: listener}
	t.Cleanup(func() { _ = listener.Close() }) // The error is ignored, because the test may already have closed the listener.
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go b.serve(conn)
		}
	}()
	return b
}

func (b *backend) ip() string { return b.Addr().(*net.TCPAddr).IP.String() }

func (b *backend) serve(conn net.Conn) {
	defer conn.Close()
	in, source := bufio.NewReader(conn), ""
	header, _ := in.Peek(16) // The error is ignored: a health check that only connects sends nothing, and the read below then fails.
	proxied := bytes.HasPrefix(header, []byte(proxySignature))
	if proxied {
		header = make([]byte, 16+int(binary.BigEndian.Uint16(header[14:])))
		if _, err := io.ReadFull(in, header); err == nil && len(header) >= 20 {
			source = " for " + net.IP(header[16:20]).String()
		}
	}
	request, err := http.ReadRequest(in)
	if err != nil {
		return
	}
	status := http.StatusOK
	if request.URL.Path == checkPath {
		b.checkHadHost.Store(request.Host != "")
		b.checkHadProxyHeader.Store(proxied)
		b.checks.Add(1)
		if b.unready.Load() {
			status = http.StatusServiceUnavailable
			b.failedChecks.Add(1)
		}
	}
	fmt.Fprintf(conn, "HTTP/1.0 %d -\r\n\r\n%s%s", status, b.ip(), source)
}

// startBalancer starts HAProxy with the settings in b, in front of two backends. The returned function
// "visit" sends one request through it, and returns the response or "failed".
func startBalancer(t *testing.T, b Balancer) (first, second *backend, visit func() string) {
	first = startBackend(t, "127.0.0.2:0")
	port := first.Addr().(*net.TCPAddr).Port
	second = startBackend(t, fmt.Sprint("127.0.0.3:", port))
	b.Address, b.Hosts, b.Ports = "127.0.0.4", []string{first.ip(), second.ip()}, []int{port}
	file := filepath.Join(t.TempDir(), "haproxy.cfg")
	require.NoError(t, os.WriteFile(file, []byte(b.Config()), 0o600))
	haproxy := exec.CommandContext(t.Context(), "/usr/sbin/haproxy", "-db", "-f", file)
	haproxy.Stderr = t.Output()
	require.NoError(t, haproxy.Start())
	t.Cleanup(func() { _ = haproxy.Wait() }) // The error is ignored, because it only says that HAProxy was killed.

	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(visitorAddress)}}
	client := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	visit = func() string {
		response, err := client.Get(fmt.Sprintf("http://%s:%d/", b.Address, port))
		if err != nil {
			return "failed"
		}
		defer response.Body.Close()
		body, _ := io.ReadAll(response.Body) // The error is ignored, because the caller checks the body.
		return string(body)
	}
	require.Eventually(t, func() bool { return visit() != "failed" }, time.Minute, 50*time.Millisecond)
	return first, second, visit
}

func TestBalancerRemovesAHostAfterThreeFailedChecks(t *testing.T) {
	t.Parallel()
	first, second, visit := startBalancer(t, Balancer{CheckPath: checkPath, ProxyProtocol: true})
	require.ElementsMatch(t, []string{first.ip() + " for " + visitorAddress, second.ip() + " for " + visitorAddress}, []string{visit(), visit()})

	// Wait until the host has passed a health check. HAProxy removes a host that has never passed one after a single failure, instead of three.
	require.Eventually(t, func() bool { return first.checks.Load() >= 2 }, time.Minute, 50*time.Millisecond)
	first.unready.Store(true)
	require.Eventually(t, func() bool { return len(slices.Compact([]string{visit(), visit()})) == 1 }, time.Minute, 50*time.Millisecond)
	assert.GreaterOrEqual(t, int(first.failedChecks.Load()), CheckMisses)
	assert.Contains(t, visit(), second.ip())
	assert.False(t, first.checkHadHost.Load())
	assert.True(t, first.checkHadProxyHeader.Load())
}

func TestBalancerDoesNotRetryOnAnotherHost(t *testing.T) {
	t.Parallel()
	first, second, visit := startBalancer(t, Balancer{CheckPath: checkPath})
	require.Eventually(t, func() bool { return first.checks.Load() >= 2 }, time.Minute, 50*time.Millisecond)
	require.NoError(t, first.Close())
	assert.ElementsMatch(t, []string{"failed", second.ip()}, []string{visit(), visit()})
	assert.False(t, first.checkHadProxyHeader.Load())
}
