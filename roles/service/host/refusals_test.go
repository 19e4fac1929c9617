// This file tests that when an access rule refuses a connection to a private port, the host reports the client.

package host_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHostWarningAboutARefusedClientExpiresAfterTenMinutes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		s.rules = "office"
		offer(s.daemon, wire.FetchRules(shop), wire.Rules{Digest: s.rules, Access: &wire.Access{Addresses: []string{"203.0.113.7"}}})
		s.deploy(s.instance("2", "private:9000", model.Service{Run: []string{"serve"}}, nil), 0)
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{Port: 9000})
		for range 3 {
			require.Equal(t, http.StatusForbidden, s.host.Send(shop, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)).Code)
		}
		s.await("the warning", func(r wire.Report) bool { return strings.Contains(r.Warning, "3 so far, the last from 192.0.2.1") })
		<-time.After(10 * time.Minute)
		s.await("its removal", func(r wire.Report) bool { return r.Warnings == nil })
	})
}
