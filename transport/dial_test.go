// This file tests the order in which the addresses of a name are tried.

package transport

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDialTriesEachAddressOfAHostNameInTurn(t *testing.T) {
	ips := []netip.Addr{netip.MustParseAddr("::1"), netip.MustParseAddr("127.0.0.1"), netip.MustParseAddr("127.0.0.2")}
	var d dialer
	d.init(Limits{BackoffMax: time.Millisecond})
	k := dialKey{addr: "fleet.example:7443"}
	var tried []netip.Addr
	for range 4 {
		tried = append(tried, inTurn(ips, d.failed(k)))
		d.finish(k, &attempt{done: make(chan struct{}), err: &Error{Code: CodeNetwork}})
	}
	require.Equal(t, append(ips, ips[0]), tried)
	d.finish(k, &attempt{done: make(chan struct{})})
	require.Zero(t, d.failed(k), "an attempt that succeeds begins anew")
}

// A DNS lookup that takes longer than the handshake timeout must not count against that timeout.
func TestSlowDNSLookupDoesNotUseUpTheHandshakeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &Endpoint{ctx: t.Context(), limits: Limits{Handshake: 2 * time.Second}}
		failure := errors.New("the second name server has answered")
		e.dials.names.Resolve = func(ctx context.Context, _ string) ([]string, error) {
			select {
			case <-time.After(5 * time.Second):
				return nil, failure
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		}
		_, err := e.connect(dialKey{addr: "fleet.example:7443"})
		require.ErrorIs(t, err, failure)
	})
}
