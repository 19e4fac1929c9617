// This file tests lookups with slow, failing and changing name servers, in virtual time.

package lookup

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// nameServer gives its answer after a delay.
type nameServer struct {
	mu        sync.Mutex
	delay     time.Duration
	addresses []string
	err       error
	asked     int
}

func (s *nameServer) set(delay time.Duration, err error, addresses ...string) {
	<-time.After(timeout) // Wait until the last lookup has finished and its cached answer has become stale.
	s.mu.Lock()
	defer s.mu.Unlock()
	s.delay, s.err, s.addresses = delay, err, addresses
}

func (s *nameServer) resolve(ctx context.Context, _ string) ([]string, error) {
	s.mu.Lock()
	s.asked++
	delay, addresses, err := s.delay, s.addresses, s.err
	s.mu.Unlock()
	select {
	case <-time.After(delay):
		return addresses, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestCachedDNSAnswerIsUsedWhenALookupIsSlowOrFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &nameServer{}
		c := Cache{Resolve: server.resolve}
		expect := func(want string, after time.Duration) {
			t.Helper()
			began := time.Now()
			got, err := c.Host(t.Context(), "db.example.org")
			require.NoError(t, err)
			require.Equal(t, []string{want}, got)
			require.Equal(t, after, time.Since(began))
		}
		server.set(5*time.Second, nil, "192.0.2.1")
		expect("192.0.2.1", 5*time.Second)

		server.set(5*time.Second, nil, "192.0.2.2")
		expect("192.0.2.1", patience)
		expect("192.0.2.1", 0)

		server.set(0, &net.DNSError{Err: "server misbehaving", IsTemporary: true})
		expect("192.0.2.2", 0)

		server.set(time.Millisecond, nil, "192.0.2.3")
		expect("192.0.2.3", time.Millisecond)

		server.set(0, &net.DNSError{Err: "no such host", IsNotFound: true})
		_, err := c.Host(t.Context(), "db.example.org")
		require.ErrorContains(t, err, "no such host")
	})
}

func TestRetryUsesTheResultOfATimedOutLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &nameServer{delay: 5 * time.Second, addresses: []string{"192.0.2.1"}}
		c := Cache{Resolve: server.resolve}
		try := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			_, err := c.Host(ctx, "db.example.org")
			return err
		}
		require.ErrorContains(t, try(), "lookup db.example.org: the name server has not answered yet")
		require.NoError(t, try())
		require.Equal(t, 1, server.asked)
	})
}

func TestSilentNameServerTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Cache{Resolve: (&nameServer{delay: time.Hour}).resolve}
		_, err := c.Host(t.Context(), "db.example.org")
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

func TestDialSkipsAnIPVersionWithoutARoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &nameServer{delay: 5 * time.Second, addresses: []string{"2001:db8::1", "2001:db8::2", "192.0.2.1"}}
		c, began := Cache{Resolve: server.resolve}, time.Now()
		conn, err := c.Dial(t.Context(), "s3.example.org:443", func(ctx context.Context, address string) (net.Conn, error) {
			if address != "192.0.2.1:443" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			conn, _ := net.Pipe()
			return conn, nil
		})
		require.NoError(t, err)
		require.NoError(t, conn.Close())
		require.Equal(t, 5*time.Second+nextAfter, time.Since(began))

		refused := errors.New("connection refused")
		_, err = c.Dial(t.Context(), "s3.example.org:443", func(context.Context, string) (net.Conn, error) { return nil, refused })
		require.ErrorIs(t, err, refused)
	})
}
