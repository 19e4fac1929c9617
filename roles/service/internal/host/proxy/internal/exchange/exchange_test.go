// This file tests the interim responses of an exchange.

package exchange

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestUploadGetsOneContinueWhetherTheBodyIsReadFirstOrNot(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		x, r := Begin(w, r, nil, nil)
		for step := range strings.SplitSeq(r.URL.RawQuery, ",") {
			if step == "forward" {
				x.WriteHeader(http.StatusContinue)
				continue
			}
			_, err := io.ReadAll(r.Body)
			assert.NoError(t, err)
		}
	}))
	defer server.Close()
	for _, steps := range []string{"read,forward", "forward,read", "read", "forward,forward,read"} {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		require.NoError(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "POST /?"+steps+" HTTP/1.1\r\nHost: a\r\nConnection: close\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\nhi")
		require.NoError(t, err)
		answer, err := io.ReadAll(conn)
		require.NoError(t, err)
		require.Equal(t, 1, strings.Count(string(answer), "HTTP/1.1 100"), steps)
	}
}
