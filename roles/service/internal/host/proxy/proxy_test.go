// This file tests that the proxy changes no byte. Random requests must give the same result through the proxy as on a direct connection.

package proxy

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var noise = func() []byte {
	b := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // ChaCha8.Read never fails.
	return append([]byte("<html>"), b...)
}()

// drawnExchange is a random request and its response. The client and the service generate the same one from a shared seed.
type drawnExchange struct {
	method, target, headers  string
	up, down, status         int
	upChunk, downChunk       int // the chunk sizes of the request and response bodies; 0 means a Content-Length instead of chunks
	answerHeaders            string
	trailers, early, dribble bool
}

func draw(seed uint64) drawnExchange {
	r := rand.New(rand.NewPCG(seed, 1))
	of := func(all ...string) string { return all[r.IntN(len(all))] }
	among := func(all ...int) int { return all[r.IntN(len(all))] }
	size := func() int {
		if r.IntN(40) == 0 {
			return among(100_000, 300_000)
		}
		return among(0, 1, 100, 2000, 4096, 5000)
	}
	x := drawnExchange{
		method: of("GET", "GET", "HEAD", "POST", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PROPFIND"),
		target: of("/", "/a%2Fb", "/a%2fb/sso|42", "//a//b%2F", "/a/../b/./", "/caf%C3%A9", "/café", "/{x}^`\"", "/a;b=c", "/%41+%20", "/*") +
			of("", "", "?", "?a=1;b=2", "?q=%zz&&x", "?a|b=%2F?"),
		headers:       of("", "Accept-Encoding: gzip\r\n", "Cookie: a=1\r\nCookie: b=2\r\n", "User-Agent: x\r\nX_Under: 1\r\nX-Empty:\r\n", "Range: bytes=0-\r\n"),
		answerHeaders: of("", "Content-Type: text/css\r\n", "Set-Cookie: a=1\r\nSet-Cookie: b=2\r\n", "Content-Encoding: gzip\r\nDate: today\r\n", "Location: http://127.0.0.1/x\r\n"),
		status:        among(200, 200, 200, 201, 204, 206, 302, 304, 404, 413, 500, 503),
		down:          size(), downChunk: among(0, 0, 700, 40_000), trailers: r.IntN(3) == 0, dribble: r.IntN(20) == 0,
	}
	if x.method != "GET" && x.method != "HEAD" && x.method != "OPTIONS" {
		x.up, x.upChunk = size(), among(0, 0, 900, 50_000)
	}
	if x.status == 204 || x.status == 304 {
		x.down, x.downChunk, x.answerHeaders = 0, 0, "Etag: \"1\"\r\n"
	}
	x.early = x.up > 1 && x.down > 1 && r.IntN(8) == 0
	return x
}

// message writes the head and the body of an HTTP message to w. If the callback is not nil, it is called after the first byte of the body.
func message(w io.Writer, head string, size, chunk int, trailers, bodiless bool, between func()) error {
	out := bufio.NewWriter(w)
	var body io.Writer = out
	switch {
	case chunk == 0 && bodiless && size == 0:
	case chunk == 0:
		head, chunk = head+fmt.Sprintf("Content-Length: %d\r\n", size), size
	case trailers && !bodiless:
		head += "Trailer: X-Sum\r\n"
		fallthrough
	default:
		head, body = head+"Transfer-Encoding: chunked\r\n", httputil.NewChunkedWriter(out)
	}
	_, _ = out.WriteString(head + "\r\n") // Write errors are ignored here, because Flush returns the first one.
	for rest := noise[:size]; len(rest) > 0 && !bodiless; {
		n := min(chunk, len(rest))
		if between != nil {
			n = 1
		}
		_, _ = body.Write(rest[:n])
		if rest = rest[n:]; between != nil {
			_ = out.Flush()
			between()
			between = nil
		}
	}
	if body != io.Writer(out) && !bodiless {
		_, _ = out.WriteString("0\r\n")
		if trailers {
			_, _ = out.WriteString("X-Sum: 7\r\n")
		}
		_, _ = out.WriteString("\r\n")
	}
	return out.Flush()
}

// describe summarizes an HTTP message for comparison. It omits the hop-by-hop headers.
func describe(first string, header http.Header, body io.Reader, trailer *http.Header) string {
	sum := crc32.NewIEEE()
	n, err := io.Copy(sum, body)
	for _, name := range []string{"Connection", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto"} {
		header.Del(name)
	}
	if n == 0 && header.Get("Content-Length") == "0" {
		header.Del("Content-Length")
	}
	text, _ := json.Marshal([]http.Header{header, *trailer}) // Marshal cannot fail for maps of strings.
	return fmt.Sprintln(first, string(text), n, sum.Sum32(), err)
}

// rawService starts a TCP server whose handler writes raw bytes, so that net/http adds nothing on the service's side.
func rawService(t *testing.T, serve func(net.Conn, *http.Request) (more bool)) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				for in := bufio.NewReader(conn); ; {
					if req, err := http.ReadRequest(in); err != nil || !serve(conn, req) {
						return
					}
				}
			}()
		}
	}()
	return listener.Addr().String()
}

func front(t *testing.T, service string) string {
	transport := NewTransport("")
	router := New(Config{Transport: transport}).environment("shop/production")
	router.apply(routes.Entry{Backend: service})
	server := httptest.NewServer(router)
	t.Cleanup(transport.CloseIdleConnections)
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// visitor is a test client that reuses its connection for as long as the server allows.
type visitor struct {
	address string
	conn    net.Conn
	in      *bufio.Reader
}

func (v *visitor) do(seed uint64, x drawnExchange) (got string, err error) {
	if v.conn == nil {
		if v.conn, err = net.Dial("tcp", v.address); err != nil {
			return "", err
		}
		v.in = bufio.NewReader(v.conn)
	}
	_ = v.conn.SetDeadline(time.Now().Add(time.Minute))
	var between func()
	if x.early { // the upload continues only once the answer has begun
		between = func() { _, _ = v.in.Peek(1) }
	}
	head := fmt.Sprintf("%s %s HTTP/1.1\r\nHost: shop.example\r\nX-Seed: %d\r\n%s", x.method, x.target, seed, x.headers)
	if err := message(v.conn, head, x.up, x.upChunk, x.trailers, x.up == 0 && x.upChunk == 0, between); err != nil {
		return "", err
	}
	res, err := http.ReadResponse(v.in, &http.Request{Method: x.method})
	if err != nil {
		return "", err
	}
	body := io.Reader(res.Body)
	if x.dribble {
		body = io.MultiReader(io.LimitReader(iotest.OneByteReader(body), 2000), body)
	}
	got = describe(strconv.Itoa(res.StatusCode), res.Header, body, &res.Trailer)
	if res.Close {
		err, v.conn = v.conn.Close(), nil
	}
	return got, err
}

func TestRandomRequestsAndResponsesPassTheProxyUnchanged(t *testing.T) {
	compareWithDirect(t, uint64(sample.Count(3_000, 20_000)), front)
}

// compareWithDirect sends random requests to a service, both directly and through the address that front returns.
func compareWithDirect(t *testing.T, exchanges uint64, front func(t *testing.T, service string) string) {
	const visitors = 16
	var received [visitors]chan string
	service := rawService(t, func(conn net.Conn, req *http.Request) bool {
		seed, _ := strconv.ParseUint(req.Header.Get("X-Seed"), 10, 64)
		x := draw(seed)
		between := func() {
			received[seed%visitors] <- describe(req.Method+" "+req.Host+req.RequestURI, req.Header, req.Body, &req.Trailer)
		}
		if !x.early {
			between()
			between = nil
		}
		head := fmt.Sprintf("HTTP/1.1 %d Status\r\n%s", x.status, x.answerHeaders)
		return message(conn, head, x.down, x.downChunk, x.trailers, x.method == "HEAD" || x.status == 204 || x.status == 304, between) == nil
	})
	proxy := front(t, service)
	var all sync.WaitGroup
	for i := range received {
		received[i] = make(chan string, 1)
	}
	for i := range uint64(visitors) {
		all.Go(func() {
			pair := []*visitor{{address: service}, {address: proxy}}
			for seed := i; seed < exchanges && !t.Failed(); seed += visitors {
				x := draw(seed)
				var seen [2]string
				for k, v := range pair {
					got, err := v.do(seed, x)
					if !assert.NoError(t, err, "seed %d: %+v", seed, x) || !assert.Len(t, received[i], 1, "seed %d: %s", seed, got) {
						return
					}
					seen[k] = <-received[i] + got
				}
				assert.Equal(t, seen[0], seen[1], "seed %d: %+v", seed, x)
			}
			for _, v := range pair {
				if v.conn != nil {
					assert.NoError(t, v.conn.Close())
				}
			}
		})
	}
	all.Wait()
}

func TestProxyRelaysAnUploadRejectionToTheClient(t *testing.T) {
	proxy := front(t, rawService(t, func(conn net.Conn, _ *http.Request) bool {
		_, _ = io.WriteString(conn, "HTTP/1.1 413 Too Large\r\nConnection: close\r\nContent-Length: 7\r\n\r\ntoo big")
		return false // The upload stays unread, so the connection is reset.
	}))
	for range 30 {
		conn, err := net.Dial("tcp", proxy)
		require.NoError(t, err)
		var uploading sync.WaitGroup
		uploading.Go(func() { _ = message(conn, "POST / HTTP/1.1\r\nHost: a\r\n", len(noise), 0, false, false, nil) })
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		require.NoError(t, err)
		text, err := io.ReadAll(res.Body)
		require.NoError(t, err)
		require.Equal(t, "413 too big", fmt.Sprint(res.StatusCode, " ", string(text)))
		require.NoError(t, conn.Close())
		uploading.Wait()
	}
}

func TestProxyKeepsPercentEscapesInAPathThatBeginsWithTwoSlashes(t *testing.T) {
	proxy := front(t, rawService(t, func(conn net.Conn, req *http.Request) bool {
		_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"+req.RequestURI)
		return false
	}))
	conn, err := net.Dial("tcp", proxy)
	require.NoError(t, err)
	defer conn.Close()
	_, err = io.WriteString(conn, "GET //a%2Fb|c HTTP/1.0\r\nHost: a\r\n\r\n")
	require.NoError(t, err)
	text, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.True(t, bytes.HasSuffix(text, []byte("\r\n//a%2Fb%7Cc")), "%s", text)
}

func TestForwardingHeadersAreAcceptedOnlyFromTrustedPeers(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, strings.TrimSpace(r.Header.Get("X-Forwarded-Proto")+" "+r.Header.Get("X-Forwarded-For")+" "+r.Header.Get("X-Forwarded-Ssl")))
	}))
	defer service.Close()
	for _, c := range []struct {
		list, peer string
		trusted    bool
	}{
		{"", "10.0.0.1", false}, {"", "203.0.113.9", false}, {"", "100.64.0.1", false}, {"none", "127.0.0.1", false},
		{"203.0.113.0/24", "203.0.113.9", true}, {"203.0.113.0/24", "10.0.0.1", false},
		{"private, 100.64.0.1", "100.64.0.1", true}, {"private,2001:db8::/32", "2001:db8::1", true}, {"private,100.64.0.1", "10.0.0.1", true},
	} {
		router := trusting(t, c.list, service)
		req, got := httptest.NewRequest(http.MethodGet, "/", nil), httptest.NewRecorder()
		req.RemoteAddr = net.JoinHostPort(c.peer, "1")
		req.Header = http.Header{"X-Forwarded-Proto": {"https"}, "X-Forwarded-For": {"192.0.2.1"}, "X-Forwarded-Ssl": {"on"}}
		router.ServeHTTP(got, req)
		want := "http " + c.peer
		if c.trusted {
			want = "https 192.0.2.1, " + c.peer + " on"
		}
		require.Equal(t, want, got.Body.String(), "%+v", c)
	}
	for _, wrong := range []string{"cloudflare", "10.0.0.0/33", "none,10.0.0.1"} {
		err := New(Config{}).host.Apply(stateTrusting(wrong))
		require.Error(t, err, wrong)
	}
}
