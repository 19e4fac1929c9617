// This file tests a client with a slow name server.

package client

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDNSLookupMayTakeLongerThanTheDialTimeout(t *testing.T) {
	t.Parallel()
	daemon := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer daemon.Close()
	ip, port, err := net.SplitHostPort(daemon.Listener.Addr().String())
	require.NoError(t, err)
	c, err := New([]string{"one.example:" + port, "two.example:" + port})
	require.NoError(t, err)
	defer c.Close()
	for _, e := range c.endpoints {
		e.names.Resolve = func(context.Context, string) ([]string, error) {
			<-time.After(ReadTimeout + DialTimeout)
			return []string{ip}, nil
		}
	}
	require.NoError(t, c.Get(t.Context(), "/livez", nil, nil))
}
