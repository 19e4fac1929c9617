// This file tests handing a port from one environment to another.

package ports

import (
	"context"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
)

// network maps each address to the environment that listens there.
type network map[string]string

type port struct {
	network network
	address string
}

func (n network) Listen(environment, address string) (Port, error) {
	if n[address] != "" {
		return nil, syscall.EADDRINUSE
	}
	n[address] = environment
	return port{n, address}, nil
}

func (p port) Close()              { delete(p.network, p.address) }
func (port) Drain(context.Context) {}

func TestOnlyAnOutdatedInstanceGivesItsPortToAnotherEnvironment(t *testing.T) {
	for name, c := range map[string]struct {
		shop, blog *Move
		want       string
	}{
		"the two swap their ports":   {&Move{To: ":81", Blocked: true}, &Move{To: ":80", Blocked: true}, "blog"},
		"the owner is not moving":    {nil, &Move{To: ":80", Blocked: true}, "shop"},
		"the owner keeps its port":   {&Move{To: ":80"}, &Move{To: ":80", Blocked: true}, "shop"},
		"nobody is waiting for it":   {&Move{To: ":82"}, &Move{To: ":80"}, "shop"},
		"another port is waited for": {&Move{To: ":82"}, &Move{To: ":83", Blocked: true}, "shop"},
	} {
		n := network{}
		h := &Host{Network: n, Bind: "10.0.0.1"}
		shop, blog := h.NewSet("shop", eventloop.New(t.Context())), h.NewSet("blog", eventloop.New(t.Context()))
		require.NoError(t, shop.Open(":80", 0))
		require.NoError(t, blog.Open(":81", 0))
		blog.Retain(map[string]bool{":80": true, ":81": true}, c.blog)
		shop.Retain(map[string]bool{":80": true}, c.shop)
		require.Equal(t, c.want == "blog", blog.Open(":80", 0) == nil, name)
		require.Equal(t, c.want, n["10.0.0.1:80"], name)
	}
}

func TestAPortStaysOpenOnTheFormerPrivateAddress(t *testing.T) {
	n := network{}
	h := &Host{Network: n}
	db := h.NewSet("db", eventloop.New(t.Context()))
	require.ErrorContains(t, db.Open("private:5432", 0), "no private address")
	h.SetPrivate([]string{"198.18.0.1"})
	require.NoError(t, db.Open("private:5432", 0))

	h.SetPrivate([]string{"10.0.0.1", "198.18.0.1"})
	for range 2 { // the second round is a restart of the database
		require.NoError(t, db.Open("private:5432", 0))
		require.Equal(t, network{"10.0.0.1:5432": "db", "198.18.0.1:5432": "db"}, n)
		db.Retain(nil, nil)
		require.Empty(t, n)
	}
	n["198.18.0.1:5432"] = "another program"
	require.NoError(t, db.Open("private:5432", 0), "only the current address is needed")
}
