// This file tests which requests an environment takes while its data is about to be replaced.

package proxy

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

func TestClosedEnvironmentPassesOnlyReads(t *testing.T) {
	for closed, passed := range map[routes.Closed][]string{
		routes.Open:           {"GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "PURGE", "get"},
		routes.ClosedToWrites: {"GET", "HEAD", "OPTIONS"},
		routes.ClosedToAll:    nil,
	} {
		p := routedShop(t, func(entries map[string]*routes.Entry) {
			entries[shop].Closed = closed
			entries[shop].Rules.Maintenance = &wire.Maintenance{Addresses: []string{balancer}, Page: "ours"}
		})
		var got []string
		for _, method := range []string{"GET", "HEAD", "OPTIONS", "POST", "PUT", "PATCH", "DELETE", "PURGE", "get"} {
			w := visitWith(p.Handler(routes.HTTPSPort), method, "https://shop.test/", nil)
			if w.Code == http.StatusOK {
				got = append(got, method)
				continue
			}
			require.Equal(t, http.StatusServiceUnavailable, w.Code)
			require.Equal(t, "ours", w.Body.String())
			require.Contains(t, w.Header().Get("Cache-Control"), "no-store")
		}
		require.Equal(t, passed, got)
	}
}

func TestClosureAppliesToTheEnvironmentThatServesAPath(t *testing.T) {
	p := routedShop(t, func(entries map[string]*routes.Entry) {
		entries[shop].Closed, entries[admin].Closed = routes.ClosedToWrites, routes.ClosedToWrites
	})
	for path, want := range map[string]int{"/": 503, "/api": 200, "/api/admin": 503} {
		w := visitWith(p.Handler(routes.HTTPSPort), http.MethodPost, "https://shop.test"+path, nil)
		require.Equal(t, want, w.Code, path)
	}
}

func TestClosureEndsWritesAndWebSocketsInProgress(t *testing.T) {
	arrived, answer := make(chan struct{}), make(chan struct{})
	process := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if req.Header.Get("Upgrade") == "" {
			arrived <- struct{}{}
			<-answer
			return
		}
		conn, _, err := http.NewResponseController(w).Hijack()
		assert.NoError(t, err)
		defer conn.Close()
		_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		_, _ = io.Copy(io.Discard, conn)
	}))
	defer process.Close()
	var entry routes.Entry
	_, e := shopBehind(t, process.Listener.Addr().String(), func(first *routes.Entry) {
		first.Settings.Compress = true
		entry = *first
	})
	front := httptest.NewServer(e)
	defer front.Close()
	send := func(method, header string) func() (*http.Response, *bufio.Reader) {
		conn, err := net.Dial("tcp", front.Listener.Addr().String())
		require.NoError(t, err)
		t.Cleanup(func() { conn.Close() })
		_, err = io.WriteString(conn, method+" /cart HTTP/1.1\r\nHost: a\r\nAccept-Encoding: gzip\r\n"+header+"\r\n")
		require.NoError(t, err)
		return func() (*http.Response, *bufio.Reader) {
			rest := bufio.NewReader(conn)
			res, err := http.ReadResponse(rest, nil)
			require.NoError(t, err)
			return res, rest
		}
	}
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n"
	res, socket := send("GET", upgrade)()
	require.Equal(t, http.StatusSwitchingProtocols, res.StatusCode)
	order, page := send("POST", ""), send("GET", "")
	<-arrived
	<-arrived

	entry.Closed = routes.ClosedToWrites
	e.apply(entry)
	_, err := socket.ReadByte()
	require.Error(t, err)
	for _, refused := range []func() (*http.Response, *bufio.Reader){order, send("GET", upgrade)} {
		res, _ = refused()
		require.Equal(t, http.StatusServiceUnavailable, res.StatusCode)
		require.Equal(t, "30", res.Header.Get("Retry-After"))
	}
	close(answer)
	res, _ = page()
	require.Equal(t, http.StatusOK, res.StatusCode)
}
