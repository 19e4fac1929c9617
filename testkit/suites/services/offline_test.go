//go:build e2e

// This file tests with real processes and containers that a copy of production connects only to what it uses.

package services

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

func TestCopyConnectsOnlyToWhatItUses(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const machine = model.LocalAddress
		rt.Sh(t, "ip address add "+machine+"/32 dev lo") // The test has a network namespace of its own.
		m := newSoloTeam(t, rt, fleet.Options{KeeperFlags: []string{"--private-address", machine}}, "")
		listener, err := net.Listen("tcp", machine+":0")
		require.NoError(t, err)
		var calls atomic.Int32
		webhook := &http.Server{Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) })}
		go func() { _ = webhook.Serve(listener) }()
		t.Cleanup(func() { _ = webhook.Close() })

		const health = "\nhealth: {steady: 100ms}\ndrain: 1s\n"
		m.run("release", "create", "db", "1", "--file", m.write("service.yaml",
			"run: exec busybox httpd -f -p 127.0.0.1:$PORT"+health))
		m.run("env", "set", m.write("db.yaml",
			"{name: db/staging, hosts: [env=production], listen: 'private:5433', rollout: {watch: 0s}}"))
		m.run("env", "deploy", "db/staging", "1", "--wait")

		hook := "busybox wget -qO- http://" + listener.Addr().String()
		m.run("release", "create", "shop", "plain", "--file", m.write("service.yaml",
			"run: "+hook+" || :; exec busybox httpd -f -p 127.0.0.1:$PORT"+health))
		archive := rt.Build(t, "localhost/shop", "USER 1234\nCMD "+hook+" || :; exec httpd -f -p $PORT")
		m.run("release", "create", "shop", "image", "--file", archive, "--file",
			m.write("service.yaml", "image: image"+health))
		deploy := func(version, more string) {
			m.run("env", "set", m.write("staging.yaml", "{name: shop/staging, copy_of: shop/production, listen: 8091, "+
				"hosts: [env=production], uses: {db: db/staging}, rollout: {watch: 0s}, "+more+"}"))
			m.run("env", "deploy", "shop/staging", version, "--wait")
		}
		for _, version := range []string{"plain", "image"} {
			deploy(version, "")
			m.await("the log names the webhook", func() bool {
				return strings.Contains(m.run("env", "logs", "shop/staging"),
					fmt.Sprintf("%s == refused a connection to %s", version, listener.Addr()))
			})
			_, out := m.try("env", "exec", "shop/staging", "--", "sh", "-c", hook)
			require.Contains(t, out, "unreachable")
			_, out = m.try("env", "exec", "shop/staging", "--", "sh", "-c",
				"busybox wget -qO- http://$DB_HOST:$DB_PORT/missing")
			require.Contains(t, out, "404")
		}
		require.Zero(t, calls.Load())
		deploy("image", "outbound: true")
		m.await("the webhook is called", func() bool { return calls.Load() > 0 })
	}, runtimes.Podman, runtimes.Docker)
}

func TestCopyInARootlessContainerReachesOnlyItself(t *testing.T) {
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		m := newSoloTeam(t, rt, fleet.Options{}, "")
		m.sh("printf '\\ncopy_of: shop/other\\n' >>production.yaml; forgeyard env set production.yaml")
		m.deployImage(rt, "1", "")
		fetch := func(host string) string {
			_, out := m.try("env", "exec", production, "--", "sh", "-c", "wget -qO- http://"+host+":1")
			return out
		}
		require.Contains(t, fetch("127.0.0.1"), "Connection refused")
		require.Contains(t, fetch("$(hostname)"), "Connection refused")
		require.Contains(t, fetch(model.LocalAddress), "refused a connection to "+model.LocalAddress)
	}, runtimes.RootlessPodman)
}
