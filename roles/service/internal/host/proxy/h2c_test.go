// This file tests a process that speaks both HTTP/2 and HTTP/1.1 on its port.

package proxy

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestH2CServiceReceivesProtocolUpgradeRequests(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/echo", websocket.Handler(func(c *websocket.Conn) { _, _ = io.Copy(c, c) }))
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) { w.Header().Set("Protocol", r.Proto) })
	service := httptest.NewUnstartedServer(mux)
	service.Config.Protocols = NewTransport(model.ProtocolH2C).Protocols
	service.Config.Protocols.SetHTTP1(true)
	service.Start()
	defer service.Close()
	address, route := servePort(t)
	route(service.Listener.Addr().String(), model.ProtocolH2C)

	socket, err := websocket.Dial("ws://"+address+"/echo", "", "http://"+address)
	require.NoError(t, err)
	defer socket.Close()
	var echo string
	require.NoError(t, websocket.Message.Send(socket, "ping"))
	require.NoError(t, websocket.Message.Receive(socket, &echo))
	require.Equal(t, "ping", echo)

	req, err := http.NewRequest(http.MethodGet, "http://"+address, nil)
	require.NoError(t, err)
	req.Header, req.Close = http.Header{"Connection": {"Upgrade"}, "Upgrade": {"h2c"}}, true // These are the headers that `curl --http2` sends.
	res, err := NewTransport(model.ProtocolHTTP).RoundTrip(req)
	require.NoError(t, err)
	require.NoError(t, res.Body.Close())
	require.Equal(t, "HTTP/2.0", res.Header.Get("Protocol"))
}
