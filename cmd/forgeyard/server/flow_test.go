// These tests cover the deadlines of streams and uploads, and how they end when the server stops.

package server

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server/servertest"
	"github.com/forgeyard/forgeyard/transport/pki"
)

func contextWith(t *testing.T, local net.Addr) context.Context {
	return context.WithValue(t.Context(), http.LocalAddrContextKey, local)
}

// ticker returns a handler that streams each line from the channel tick, until its request ends.
func ticker(tick <-chan string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		w.Header().Set("Content-Type", "text/event-stream")
		for {
			select {
			case line := <-tick:
				if _, err := io.WriteString(w, line+"\n"); err != nil {
					return
				}
				if err := control.Flush(); err != nil {
					return
				}
			case <-r.Context().Done():
				_, _ = io.WriteString(w, "bye\n") // The error is ignored, because the client may have disconnected.
				return
			}
		}
	}
}

func streaming(h http.HandlerFunc) access.Route {
	r := route("GET", "/events", h)
	r.Stream = true
	return r
}

// A streaming response is exempt from the request timeouts, over both HTTP/1.1 and HTTP/2. When the
// server shuts down, the handler may write a last message, and the stream must close within a second.
func TestStreamsEndWithTheServer(t *testing.T) {
	g := newGate(t)
	issued, err := g.CA.Issue(pki.Node(g.CA.Cluster(), [16]byte{1}), pki.Validity{})
	require.NoError(t, err)
	id, err := issued.Identity(g.CA)
	require.NoError(t, err)
	admin := servertest.Certificate(t, g.CA, pki.Subject{Kind: pki.KindAdmin, ID: "alice"}, pki.Validity{})
	for name, c := range map[string]struct {
		access Access
		client *http.Client
		scheme string
	}{
		"HTTP/1.1": {Access{}, http.DefaultClient, "http://"},
		"HTTP/2":   {Access{Identity: id}, g.Client(t, admin), "https://"},
	} {
		t.Run(name, func(t *testing.T) {
			tick := make(chan string)
			s, base, _ := serve(t, Config{Access: c.access, Routes: []access.Route{streaming(ticker(tick))}})
			go func() { tick <- "one" }()
			resp, err := c.client.Get(c.scheme + strings.TrimPrefix(base, "http://") + "/events")
			require.NoError(t, err)
			defer func() { require.NoError(t, resp.Body.Close()) }()
			lines := bufio.NewReader(resp.Body)
			line, err := lines.ReadString('\n')
			require.NoError(t, err)
			require.Equal(t, "one\n", line)
			_, metrics := send(t, c.client, "GET", c.scheme+strings.TrimPrefix(base, "http://")+"/metrics", nil)
			require.Contains(t, metrics, "forgeyard_sse_clients 1\n")

			begun := time.Now()
			closed := make(chan error, 1)
			go func() { closed <- s.Close(context.Background()) }()
			rest, err := io.ReadAll(lines)
			require.NoError(t, err)
			require.Equal(t, "bye\n", string(rest))
			require.NoError(t, <-closed)
			require.Less(t, time.Since(begun), time.Second)
		})
	}
}

func TestStreamEndsWhenItsSignedTokenExpires(t *testing.T) {
	g, tick := newGate(t), make(chan string)
	dir := t.TempDir()
	_, err := token.Generate(dir)
	require.NoError(t, err)
	g.Signer, err = token.ReadSigner(filepath.Join(dir, token.PrivateFile))
	require.NoError(t, err)
	keys, err := token.OpenKeys([]string{dir}, time.Now, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	var later atomic.Int64
	tokens := token.NewVerifier(g.CA.Cluster(), keys, func() time.Time { return time.Now().Add(time.Duration(later.Load())) })
	_, base, _ := serve(t, Config{Access: Access{Tokens: tokens}, Routes: []access.Route{streaming(ticker(tick))}})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, base+"/events", nil)
	require.NoError(t, err)
	r.Header.Set("Authorization", "Bearer "+g.Token(t, func(c *token.Claims) { c.Permissions = access.Permissions() }))
	go func() { tick <- "one" }()
	resp, err := http.DefaultClient.Do(r)
	require.NoError(t, err)
	defer resp.Body.Close()
	later.Store(int64(24 * time.Hour))
	all, err := io.ReadAll(resp.Body)
	require.NoError(t, err)
	require.Equal(t, "one\nbye\n", string(all))
}

// A client that reads nothing does not hold up the stop of a server.
func TestClientThatStopsReadingDoesNotBlockShutdown(t *testing.T) {
	blocked := make(chan struct{})
	s, base, _ := serve(t, Config{Routes: []access.Route{streaming(func(w http.ResponseWriter, r *http.Request) {
		block := []byte(strings.Repeat("x", 1<<20))
		for i := 0; r.Context().Err() == nil; i++ {
			if i == 16 { // By now the server has written far more than a connection's buffers hold.
				close(blocked)
			}
			if _, err := w.Write(block); err != nil {
				return
			}
		}
	})}})
	conn, err := net.Dial("tcp", strings.TrimPrefix(base, "http://"))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	_, err = io.WriteString(conn, "GET /events HTTP/1.1\r\nHost: localhost\r\n\r\n")
	require.NoError(t, err)
	_, err = io.CopyN(io.Discard, conn, 1<<10)
	require.NoError(t, err, "it streams")
	begun := time.Now()
	require.NoError(t, s.Close(context.Background()))
	require.Less(t, time.Since(begun), time.Second)
	select {
	case <-blocked:
		t.Log("the system's buffers took more than 16 MiB")
	default:
	}
}

// pipeListener hands out in-memory connections, so that time can be virtual.
type pipeListener struct {
	conns chan net.Conn
	done  chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	select {
	case <-l.done:
	default:
		close(l.done)
	}
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe", Net: "unix"} }

func (l *pipeListener) client() *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		mine, theirs := net.Pipe()
		l.conns <- theirs
		return mine, nil
	}}}
}

// An ordinary request and a stalled upload time out, but a stream and a slow upload do not.
func TestRequestsTimeOutButStreamsDoNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tick := make(chan string)
		var cut error
		store := func(w http.ResponseWriter, r *http.Request) {
			n, err := io.Copy(io.Discard, r.Body)
			if cut = err; err != nil {
				access.WriteError(w, err)
				return
			}
			access.WriteJSON(w, 200, n)
		}
		up, plain := route("POST", "/up", store), route("POST", "/plain", store)
		up.Upload = 1 << 20
		l := &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
		s, err := New(Config{Admin: l, Routes: []access.Route{streaming(ticker(tick)), up, plain}})
		require.NoError(t, err)
		s.Start()
		defer func() { require.NoError(t, s.Close(context.Background())) }()

		resp, err := openStream(l.client(), tick)
		require.NoError(t, err)
		lines := bufio.NewReader(resp.Body)
		for range 30 { // Keep the stream open for half an hour.
			line, err := lines.ReadString('\n')
			require.NoError(t, err)
			require.Equal(t, "tick\n", line)
			<-time.After(time.Minute)
			go func() { tick <- "tick" }()
		}
		_, err = lines.ReadString('\n')
		require.NoError(t, err)
		require.NoError(t, resp.Body.Close())

		status, err := slowly(l, "/up", 20, ReadTimeout-time.Second) // This upload takes ten minutes.
		require.NoError(t, err)
		require.Equal(t, 200, status)
		require.NoError(t, cut)
		status, err = slowly(l, "/up", 2, ReadTimeout+time.Second)
		require.NoError(t, err)
		require.Equal(t, 500, status, "an upload that stalls is cut")
		require.ErrorIs(t, cut, os.ErrDeadlineExceeded)
		cut = nil
		// Avoid sending a byte exactly at the deadline. It would hit the closing connection, and the client would not
		// see the response.
		status, err = slowly(l, "/plain", 3, ReadTimeout*2/5)
		require.NoError(t, err)
		require.Equal(t, 500, status)
		require.ErrorIs(t, cut, os.ErrDeadlineExceeded, "an ordinary request has one deadline for all of it")
	})
}

func openStream(c *http.Client, tick chan<- string) (*http.Response, error) {
	go func() { tick <- "tick" }()
	return c.Get("http://pipe/events")
}

// slowly sends n bytes with a pause before each.
func slowly(l *pipeListener, path string, n int, pause time.Duration) (int, error) {
	r, w := io.Pipe()
	sent := make(chan struct{})
	defer func() { <-sent }()
	go func() {
		defer close(sent)
		for range n {
			<-time.After(pause)
			if _, err := w.Write([]byte("1")); err != nil {
				return
			}
		}
		_ = w.Close() // Closing a pipe never fails.
	}()
	resp, err := l.client().Post("http://pipe"+path, "application/json", r)
	_ = r.Close() // Closing a pipe never fails.
	if err != nil {
		return 0, err
	}
	return resp.StatusCode, resp.Body.Close()
}

// Concurrent uploads are limited, so that one client cannot exhaust memory or connections. A slot is freed when its
// client leaves.
func TestNumberOfConcurrentUploadsIsLimited(t *testing.T) {
	inside, leave := make(chan struct{}), make(chan struct{})
	up := route("POST", "/up", func(w http.ResponseWriter, r *http.Request) {
		inside <- struct{}{}
		<-leave
		access.WriteJSON(w, 200, nil)
	})
	up.Upload = 1 << 20
	_, base, _ := serve(t, Config{Routes: []access.Route{up, route("GET", "/other", func(w http.ResponseWriter, _ *http.Request) { access.WriteJSON(w, 200, nil) })}})
	ended := make(chan int, MaxUploads)
	for range MaxUploads {
		go func() {
			resp, err := http.Post(base+"/up", "application/octet-stream", strings.NewReader("x"))
			if err != nil {
				ended <- 0
				return
			}
			defer resp.Body.Close()
			ended <- resp.StatusCode
		}()
		<-inside
	}
	resp, body := send(t, http.DefaultClient, "POST", base+"/up", nil)
	require.Equal(t, 503, resp.StatusCode)
	require.Equal(t, "FY-API-013", problem(t, body).Code)
	require.NotEmpty(t, resp.Header.Get("Retry-After"))
	resp, _ = send(t, http.DefaultClient, "GET", base+"/other", nil)
	require.Equal(t, 200, resp.StatusCode)
	close(leave)
	for range MaxUploads {
		require.Equal(t, 200, <-ended)
	}
	go func() { <-inside }()
	resp, _ = send(t, http.DefaultClient, "POST", base+"/up", nil)
	require.Equal(t, 200, resp.StatusCode)
}

// A large upload gets its response even if storing it takes longer than an ordinary request may.
func TestLargeUploadGetsExtraTimeForItsResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 64 << 20
		up := route("POST", "/up", func(w http.ResponseWriter, r *http.Request) {
			n, err := io.Copy(io.Discard, r.Body)
			if err != nil {
				access.WriteError(w, err)
				return
			}
			<-time.After(WriteTimeout + access.StoreTime(n) - time.Second)
			access.WriteJSON(w, 200, n)
		})
		up.Upload = size
		l := &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
		s, err := New(Config{Admin: l, Routes: []access.Route{up}})
		require.NoError(t, err)
		s.Start()
		defer func() { require.NoError(t, s.Close(context.Background())) }()
		resp, err := l.client().Post("http://pipe/up", "application/json", bytes.NewReader(make([]byte, size)))
		require.NoError(t, err)
		require.Equal(t, 200, resp.StatusCode)
		require.NoError(t, resp.Body.Close())
	})
}

// A streaming response may be idle for a long time. Under HTTP/2, an expired write deadline would abort the request even if no write is in progress.
func TestIdleHTTP2StreamIsNotClosedByTheWriteDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{Admin: &pipeListener{done: make(chan struct{})}})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close(context.Background())) }()
		var http2 http.Protocols
		http2.SetUnencryptedHTTP2(true)
		tick := make(chan string, 1)
		web := &http.Server{Handler: s.stream(ticker(tick)), Protocols: &http2, ReadTimeout: ReadTimeout, WriteTimeout: WriteTimeout}
		defer web.Close()
		l := &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
		go func() { _ = web.Serve(l) }()
		client := l.client()
		client.Transport.(*http.Transport).Protocols = &http2

		silence := time.AfterFunc(time.Hour, func() { tick <- "tick" })
		resp, err := client.Get("http://pipe/events")
		require.NoError(t, err)
		defer resp.Body.Close()
		silence.Reset(time.Hour)
		_, err = io.ReadFull(resp.Body, make([]byte, 2*len("tick\n")))
		require.NoError(t, err)

		tick <- strings.Repeat("x", 8<<20) // Send more than the client's flow-control window.
		<-time.After(2 * StreamTimeout)
		_, err = io.Copy(io.Discard, resp.Body)
		require.Error(t, err, "a client that reads nothing is still cut off")
	})
}
