//go:build e2e

// This file tests upgrading a fleet in use from an earlier Forgeyard version. The fleet runs a container with a stored secret, a domain
// and a task, and has a promotion waiting at its gate. It also runs a tcp service with a volume, from an image that a job has pushed.

package faults

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

// On its first start, the test application writes its version to a file. Only the application's user can read that file.
const (
	upgradedImage   = "USER 1234\nCMD umask 077; cd $FORGEYARD_DATA; [ -e first ] || printf $FORGEYARD_VERSION >first; exec httpd -f -p $PORT"
	upgradedService = `image: image
health: {http: /first, steady: 200ms}
drain: 1s
secrets: [TOKEN]
tasks: {check: 'test "$TOKEN" = stored-before-the-upgrade'}
`
)

// These constants define the test's fake database service, which logs each of its starts in its volume.
// Its service.yaml uses the volume's name twice, which Forgeyard's fifth released version allowed.
const (
	upgradedDatabase = "db/production"
	pushDatabase     = `jobs:
  build:
    run: |
      podman push ` + runtimes.BaseImage + ` "$FORGEYARD_IMAGE"
      cat >service.yaml <<'E'
      image: image
      run: printf started, >>/db/rows; exec httpd -f -p $PORT -h /db
      protocol: tcp
      volumes: ["db:/cache", "db:/db"]
      health: {steady: 200ms}
      E
    outputs: [{name: image, image: true}, {name: service, path: service.yaml}]`
)

func TestUpgradeKeepsAnApplicationServing(t *testing.T) {
	for name, commit := range map[string]string{
		"fifth release": released.Fifth, "eleventh release": released.Eleventh,
		"last release": features.PreviousRelease,
	} {
		if released.InTier(commit) {
			t.Run(name, func(t *testing.T) { upgradeApplication(t, commit) })
		}
	}
}

func upgradeApplication(t *testing.T, commit string) {
	previous := released.BinaryOf(t, commit) // Build the old binary here, before entering the namespace without a network, where it could not be built.
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		const staging, httpsPort = "shop/staging", 8443
		o := startReleased(t, previous, fleet.Options{
			Nodes: 1, Agents: 1, Hosts: 1, Secrets: true, HTTPPort: 8080, HTTPSPort: httpsPort, KeeperFlags: []string{"--users"},
		})
		old, h, dir, image := o.oldCLI(), o.Hosts()[0], t.TempDir(), rt.Build(t, "localhost/shop", upgradedImage)
		write := func(name, text string) string {
			require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
			return filepath.Join(dir, name)
		}
		old.insist("host", "label", h.Name, "staging")
		old.run("env", "set", write("staging.yaml", "name: "+staging+"\nhosts: [staging]\ndomains: [shop.localhost]\nrollout: {watch: 1s}"))
		set := exec.Command(previous, "secret", "set", "TOKEN", "--env", staging, "--endpoint", o.Nodes()[0].Endpoint())
		set.Stdin = strings.NewReader("stored-before-the-upgrade")
		out, err := set.CombinedOutput()
		require.NoError(t, err, "%s", out)
		for _, version := range []string{"1", "2"} {
			old.run("release", "create", "shop", version, "--file", image, "--file", write("service.yaml", upgradedService))
		}
		old.run("env", "deploy", staging, "1", "--wait")
		old.run("env", "tasks", staging, "--run", "check", "--wait")
		old.run("release", "channel", "set", "shop/production", "--after", staging)
		old.run("release", "promote", "shop", "2", "--to", "production")
		promotion := func() (state string) {
			require.NoError(t, o.Query(t.Context(), `SELECT state FROM forge.promotions WHERE channel = 'production'`, nil, &state))
			return state
		}
		database := net.JoinHostPort(h.Address.String(), "5432")
		old.run("env", "set", write("db.yaml", "name: "+upgradedDatabase+"\nhosts: [staging]\nlisten: "+database+"\nrollout: {watch: 0s}"))
		old.run("run", "submit", "--wait", write("push.yaml", pushDatabase))
		old.run("release", "create", "db", "1", "--from-run", strings.TrimSpace(old.run("run", "list", "-o", "name")))
		old.run("env", "deploy", upgradedDatabase, "1", "--wait")
		rows := func() string { return rt.Sh(t, "curl -sSf --noproxy '*' http://"+database+"/rows") }
		var authority string
		o.await("the fleet has made its authority", func() bool {
			authority, _ = old.try("domain", "authority")
			return strings.Contains(authority, "BEGIN")
		})
		visit := newVisitor(authority, net.JoinHostPort(h.Address.String(), fmt.Sprint(httpsPort)))
		o.await("the domain is served", func() bool { return visit() == nil })
		stopVisiting, containers := keepVisiting(t, visit), rt.Containers(t)

		o.replace(o.Nodes()[0], o.current)
		if commit != features.PreviousRelease {
			o.await("doctor names the outdated keeper", func() bool {
				report, _ := o.try("cluster", "doctor")
				return strings.Contains(unwrapped(report), "their keeper is too old: "+h.Name)
			})
			require.Equal(t, "started,", rows(), "its database keeps running")
		}
		require.NoError(t, errors.Join(h.Link.Kill(), h.Link.Start(), syscall.Kill(h.Keeper.PID(), syscall.SIGUSR2)))
		o.await("the keeper has handed over", func() bool {
			log, _ := os.ReadFile(h.Keeper.LogFile())
			return strings.Contains(string(log), "took over from the last binary")
		})
		o.await("the new keeper has connected", func() bool {
			hosts, _ := o.try("host", "list", "-o", "json")
			return strings.Contains(hosts, `"present": true`) && strings.Contains(hosts, `"external-databases"`)
		})
		// After the upgrade, deploying the same release must produce the same revision, so that nothing restarts.
		o.run("env", "deploy", upgradedDatabase, "1", "--wait")
		require.Equal(t, "started,", rows())
		require.Equal(t, containers, rt.Containers(t), "the upgrade restarts no container")
		o.run("env", "tasks", staging, "--run", "check", "--wait")
		o.run("release", "create", "shop", "3", "--file", image, "--file", write("service.yaml", upgradedService+"shm_size: 2GiB"))

		o.activate(o.Nodes()[0])
		require.Equal(t, "Pending", promotion())
		o.run("env", "deploy", staging, "2", "--wait")
		o.await("the gate opens", func() bool { return promotion() == "Published" })
		o.run("env", "deploy", staging, "3", "--wait")
		o.run("env", "tasks", staging, "--run", "check", "--wait")
		stopVisiting()
		o.await("the database's host has become its home", func() bool {
			status, _ := o.try("env", "status", upgradedDatabase, "-o", "json")
			_, absent := os.Stat(filepath.Join(h.Dir(), "environments", upgradedDatabase, "home.json"))
			return strings.Contains(status, `"home": "`+h.Name) && absent == nil
		})
		require.Equal(t, "started,", rows(), "that has not restarted it")
		o.run("env", "restart", upgradedDatabase, "--wait")
		require.Equal(t, "started,started,", rows())
	}, runtimes.Podman)
}

// newVisitor returns a function that checks that the application still serves its first version. Each
// call makes an HTTPS request on a new connection.
func newVisitor(authority, address string) func() error {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(authority))
	c := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}}
	return func() error {
		res, err := c.Get("https://shop.localhost/first")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if text, err := io.ReadAll(res.Body); err != nil || string(text) != "1" {
			return errors.Join(err, fmt.Errorf("%s: %q", res.Status, text))
		}
		return nil
	}
}

// keepVisiting sends requests until the returned function is called. Every request must succeed.
func keepVisiting(t *testing.T, visit func() error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var visiting sync.WaitGroup
	var failure error
	visiting.Go(func() {
		for ; ctx.Err() == nil && failure == nil; <-time.After(10 * time.Millisecond) {
			failure = visit()
		}
	})
	return func() { cancel(); visiting.Wait(); require.NoError(t, failure) }
}
