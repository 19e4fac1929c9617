// This file tests services that speak plain TCP or HTTP/2, behind a real port.

package proxy

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// servePort starts a proxy that serves one environment on a new port. It returns the port's address,
// and a function that sets the backend for that port.
func servePort(t *testing.T) (address string, route func(backend string, protocol model.Protocol)) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := New(Config{})
	server := p.Serve(l, "shop/db")
	t.Cleanup(func() { server.Close(); server.Drain(context.Background(), 0) })
	return l.Addr().String(), func(backend string, protocol model.Protocol) {
		p.Apply(routes.Table{"shop/db": {Backend: backend, Route: routes.Route{Protocol: protocol}}})
	}
}

func TestTCPPassesBytesAndHalfCloses(t *testing.T) {
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer echo.Close()
	go func() {
		for conn, err := echo.Accept(); err == nil; conn, err = echo.Accept() {
			_, _ = conn.Write([]byte("greeting "))
			all, _ := io.ReadAll(conn)
			_, _ = conn.Write(all)
			_ = conn.Close()
		}
	}()
	address, route := servePort(t)
	route(echo.Addr().String(), model.ProtocolTCP)
	greeted := func() net.Conn {
		conn, err := net.Dial("tcp", address)
		require.NoError(t, err)
		t.Cleanup(func() { _ = conn.Close() })
		_, err = io.ReadFull(conn, make([]byte, len("greeting ")))
		require.NoError(t, err, "the server speaks first")
		return conn
	}
	conn := greeted()
	_, err = conn.Write([]byte("\x00not HTTP"))
	require.NoError(t, err)
	require.NoError(t, conn.(*net.TCPConn).CloseWrite())
	answer, err := io.ReadAll(conn)
	require.NoError(t, err)
	require.Equal(t, "\x00not HTTP", string(answer))

	idle := greeted()
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTeapot) }))
	defer web.Close()
	route(web.Listener.Addr().String(), "")
	_, err = idle.Read(make([]byte, 1))
	require.ErrorIs(t, err, io.EOF, "an idle connection to a process that no longer serves is closed")
	res, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Get("http://" + address)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	require.Equal(t, http.StatusTeapot, res.StatusCode, "the same port follows a change of the protocol")
}

func TestH2CProxiesBidirectionalStreamsAndTrailers(t *testing.T) {
	service := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Te-Was", r.Header.Get("Te"))
		for message := make([]byte, 4); ; {
			_ = http.NewResponseController(w).Flush()
			if _, err := io.ReadFull(r.Body, message); err != nil {
				break
			}
			_, _ = io.WriteString(w, strings.ToUpper(string(message)))
		}
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "5")
	}))
	transport := NewTransport(model.ProtocolH2C)
	service.Config.Protocols = transport.Protocols // The service does not speak HTTP/1.1.
	service.Start()
	defer service.Close()
	defer transport.CloseIdleConnections()
	address, route := servePort(t)
	route(service.Listener.Addr().String(), model.ProtocolH2C)

	body, send := io.Pipe()
	req, err := http.NewRequest(http.MethodPost, "http://"+address+"/shop.Orders/Watch", body)
	require.NoError(t, err)
	req.Header.Set("Te", "trailers")
	res, err := transport.RoundTrip(req)
	require.NoError(t, err)
	defer res.Body.Close()
	require.Equal(t, "trailers", res.Header.Get("Te-Was"))
	for _, message := range []string{"ping", "pong"} {
		_, err = io.WriteString(send, message)
		require.NoError(t, err)
		answer := make([]byte, 4)
		_, err = io.ReadFull(res.Body, answer)
		require.NoError(t, err)
		require.Equal(t, strings.ToUpper(message), string(answer))
	}
	require.NoError(t, send.Close())
	_, err = io.ReadAll(res.Body)
	require.NoError(t, err)
	require.Equal(t, "5", res.Trailer.Get("Grpc-Status"))
}
