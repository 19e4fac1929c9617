//go:build e2e

// This file tests that Python's gRPC server can be probed, and that its client reaches it through the proxy.

package probe

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy"
	"github.com/forgeyard/forgeyard/roles/service/model"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

// python is the path of Debian's Python, for which `make programs` installs python3-grpcio.
const python = "/usr/bin/python3"

func TestPythonGRPCServerIsProbedAndProxied(t *testing.T) {
	server := exec.Command(python, "testdata/shop.py")
	server.Stderr = t.Output()
	printed, err := server.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, server.Start())
	defer func() { _, _ = server.Process.Kill(), server.Wait() }()
	target := Target{Protocol: model.ProtocolH2C, InContainer: true}
	_, err = fmt.Fscan(printed, &target.Address)
	require.NoError(t, err)

	require.NoError(t, Port(loopback{}, target, new(recorder)).run(t.Context()))

	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	p := proxy.New(proxy.Config{})
	public := p.Serve(l, "shop/api")
	defer func() { public.Close(); public.Drain(context.Background(), 0) }()
	p.Apply(routes.Table{"shop/api": {Backend: target.Address, Route: routes.Route{Protocol: model.ProtocolH2C}}})

	// The client keeps each stream open and silent, so it is the server that ends the call.
	out, err := exec.Command(python, "testdata/shop.py", l.Addr().String(), "reply reply", "", "NOT_FOUND", "INTERNAL", "reply UNKNOWN", "die").Output()
	require.NoError(t, err)
	require.Equal(t, "2 OK\n0 OK\nNOT_FOUND\nINTERNAL\nUNKNOWN\nUNAVAILABLE\n", string(out))
	usage := p.TakeCounts()[0]
	require.Equal(t, []int64{3, 3}, []int64{usage.Answered, usage.Failed}, "what a canary and the watch count")
	require.EqualValues(t, 3, usage.Traffic.Errors)
}
