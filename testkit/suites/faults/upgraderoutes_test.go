//go:build e2e

// This file tests that a keeper from before routes never serves a domain whose routes it would ignore.

package faults

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
)

// beforeRoutes is release 0.11.0.
const beforeRoutes = "922bbf82"

func TestOldKeeperIsNeverGivenARoute(t *testing.T) {
	const port = "18436"
	o := startReleased(t, released.BinaryOf(t, beforeRoutes), fleet.Options{
		Nodes: 1, Agents: 1, Hosts: 2, Secrets: true, HTTPPort: 18436, HTTPSPort: 18437,
	})
	first, late, dir := o.Hosts()[0], o.Hosts()[1], t.TempDir()
	write := func(name, text string) string {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	// visit returns what a host answers for /api, or "" if its port is closed.
	visit := func(h *fleet.Host) string {
		dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(h.Address.String(), port))
		}
		client := http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
		answer, err := client.Get("http://shop.example.org/api/")
		if err != nil {
			return ""
		}
		defer answer.Body.Close()
		text, _ := io.ReadAll(answer.Body)
		return string(text)
	}
	upgrade := func(h *fleet.Host) {
		require.NoError(t, errors.Join(h.Link.Kill(), h.Link.Start(), syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2)))
		o.await(h.Name+" has the new keeper", func() bool {
			var can bool
			const query = `SELECT 'routes' = ANY (capabilities) FROM forge.hosts WHERE name = $1`
			return o.Query(t.Context(), query, []any{h.Name}, &can) == nil && can
		})
	}
	const owner = "name: shop/production\nhosts: [web]\nrollout: {watch: 0s}\ndomains: [shop.example.org]\ntls: none\n"
	old := o.oldCLI()
	old.insist("host", "label", first.Name, "web")
	old.run("env", "set", write("shop.yaml", owner))
	old.run("env", "set", write("api.yaml", "name: api/production\nhosts: [web]\nrollout: {watch: 0s}\nlisten: 18438"))
	for _, project := range []string{"shop", "api"} {
		old.run("release", "create", project, "1",
			"--file", write("service.yaml", "static: {/api/: .}"), "--file", write("index.html", project))
		old.run("env", "deploy", project+"/production", "1", "--wait")
	}

	o.replace(o.Nodes()[0], o.current)
	routed := write("routed.yaml", owner+"routes: {/api: api/production}")
	refusal, _ := o.try("env", "set", routed)
	require.Contains(t, unwrapped(refusal), "needs feature version 12")
	o.activate(o.Nodes()[0])
	refusal, _ = o.try("env", "set", routed)
	require.Contains(t, unwrapped(refusal), "the keeper of host-1 is too old")
	require.Equal(t, "shop", visit(first))

	upgrade(first)
	o.run("env", "set", routed)
	require.Equal(t, "api", visit(first))
	old.run("env", "set", filepath.Join(dir, "shop.yaml"))
	require.Contains(t, o.run("env", "settings", "shop/production"), "/api: api/production", "the old CLI keeps it")

	t.Log("a host with the old keeper joins later")
	o.run("host", "label", late.Name, "web")
	o.await("it runs the owner, and has asked for its domains", func() bool {
		var runs bool
		const query = `SELECT count(*) = 2 FROM forge.host_reports WHERE host = $1 AND report->>'healthy' = 'true'`
		return o.Query(t.Context(), query, []any{late.Name}, &runs) == nil && runs
	})
	status := unwrapped(o.run("env", "status", "shop/production", "-o", "json"))
	require.Contains(t, status, "the keeper of host-2 is too old")
	require.Empty(t, visit(late))
	upgrade(late)
	o.await("it follows the route", func() bool {
		answer := visit(late)
		require.NotEqual(t, "shop", answer)
		return answer == "api"
	})
}
