//go:build e2e

// This file tests upgrading a fleet in use from the previous release. The fleet runs a container with a stored secret,
// a domain and a task, and has a promotion waiting at its gate. It also runs a tcp service with a volume, from an image
// that a job has pushed.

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
	"testing"
	"time"

	"github.com/stretchr/testify/require"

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

const (
	upgradedShop = "shop/staging"
	httpsPort    = 8443
	storedToken  = "stored-before-the-upgrade"
)

func TestUpgradeKeepsAnApplicationServing(t *testing.T) {
	previous := released.Binary(t) // Build it here, because the test's namespaces have no network.
	runtimes.Each(t, func(t *testing.T, rt *runtimes.Runtime) {
		o := startReleased(t, previous, fleet.Options{
			Nodes: 1, Agents: 1, Hosts: 1, Secrets: true, HTTPPort: 8080, HTTPSPort: httpsPort, KeeperFlags: []string{"--users"},
		})
		roots := x509.NewCertPool()
		authority := o.oldCLI().deployApplication(rt.Build(t, "localhost/shop", upgradedImage))
		roots.AppendCertsFromPEM([]byte(authority))
		visit := o.newVisitor(&tls.Config{RootCAs: roots})
		stopVisiting, containers := keepVisiting(t, visit), rt.Containers(t)

		o.replace(o.Nodes()[0], o.current)
		o.replaceKeeper()
		o.requireSameRevisions(rt, containers, "started,")
		o.activate(o.Nodes()[0])
		o.requireApplicationGoesOn(rt, "started,")
		stopVisiting()
	}, runtimes.Podman)
}

// setToken stores the secret TOKEN for an environment.
func (o operator) setToken(environment string) {
	set := exec.Command(o.exe, "secret", "set", "TOKEN", "--env", environment, "--endpoint", o.Nodes()[0].Endpoint())
	set.Stdin = strings.NewReader(storedToken)
	out, err := set.CombinedOutput()
	require.NoError(o.t, err, "%s", out)
}

// deployApplication deploys the shop and the database, and waits for the domain. It returns the domain's authority.
func (o operator) deployApplication(image string) (authority string) {
	o.insist("host", "label", o.Hosts()[0].Name, "staging")
	o.run("env", "set", o.file("staging.yaml",
		"name: "+upgradedShop+"\nhosts: [staging]\ndomains: [shop.localhost]\nrollout: {watch: 1s}"))
	o.setToken(upgradedShop)
	for _, version := range []string{"1", "2"} {
		o.run("release", "create", "shop", version, "--file", image, "--file", o.file("service.yaml", upgradedService))
	}
	o.run("env", "deploy", upgradedShop, "1", "--wait")
	o.run("env", "tasks", upgradedShop, "--run", "check", "--wait")
	o.run("release", "channel", "set", "shop/production", "--after", upgradedShop)
	o.run("release", "promote", "shop", "2", "--to", "production")

	o.run("env", "set", o.file("db.yaml",
		"name: "+upgradedDatabase+"\nhosts: [staging]\nlisten: "+o.databaseAddress()+"\nrollout: {watch: 0s}"))
	o.run("run", "submit", "--wait", o.file("push.yaml", pushDatabase))
	pushed := strings.Fields(o.run("run", "list", "-o", "name"))[0]
	o.run("release", "create", "db", "1", "--from-run", pushed)
	o.run("env", "deploy", upgradedDatabase, "1", "--wait")

	o.await("the fleet has made its authority", func() bool {
		authority, _ = o.try("domain", "authority")
		return strings.Contains(authority, "BEGIN")
	})
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(authority))
	visit := o.newVisitor(&tls.Config{RootCAs: roots})
	o.await("the domain is served", func() bool { return visit() == nil })
	return authority
}

func (o operator) databaseAddress() string {
	return net.JoinHostPort(o.Hosts()[0].Address.String(), "5432")
}

// rows returns what the database has written at each of its starts.
func (o operator) rows() (string, error) {
	out, err := exec.Command("curl", "-sSf", "--noproxy", "*", "http://"+o.databaseAddress()+"/rows").Output()
	return string(out), err
}

func (o operator) requireRows(want, why string) {
	o.t.Helper()
	rows, err := o.rows()
	require.NoError(o.t, err)
	require.Equal(o.t, want, rows, why)
}

// requireSameRevisions asserts that the new binary derives the old revision from a release, so that nothing restarts,
// and that a task gets its secret.
func (o operator) requireSameRevisions(rt *runtimes.Runtime, containers []string, rows string) {
	o.run("env", "deploy", upgradedDatabase, "1", "--wait")
	o.requireRows(rows, "the same release restarts nothing")
	require.Equal(o.t, containers, rt.Containers(o.t), "the upgrade restarts no container")
	o.run("env", "tasks", upgradedShop, "--run", "check", "--wait")
}

// requireApplicationGoesOn asserts that the waiting promotion passes its gate, that the shop takes new versions, and
// that the database keeps its volume.
func (o operator) requireApplicationGoesOn(rt *runtimes.Runtime, rows string) {
	t, h := o.t, o.Hosts()[0]
	promotion := func() (state string) {
		const query = `SELECT state FROM forge.promotions WHERE channel = 'production'`
		require.NoError(t, o.Query(t.Context(), query, nil, &state))
		return state
	}
	require.Equal(t, "Pending", promotion())
	o.run("env", "deploy", upgradedShop, "2", "--wait")
	o.await("the gate opens", func() bool { return promotion() == "Published" })
	image, service := rt.Build(t, "localhost/shop", upgradedImage), upgradedService+"shm_size: 2GiB"
	o.run("release", "create", "shop", "3", "--file", image, "--file", o.file("service.yaml", service))
	o.run("env", "deploy", upgradedShop, "3", "--wait")
	o.run("env", "tasks", upgradedShop, "--run", "check", "--wait")

	o.await("the database's host has become its home", func() bool {
		status, _ := o.try("env", "status", upgradedDatabase, "-o", "json")
		_, absent := os.Stat(filepath.Join(h.Dir(), "environments", upgradedDatabase, "home.json"))
		return strings.Contains(status, `"home": "`+h.Name) && absent == nil
	})
	o.requireRows(rows, "that has not restarted it")
	o.run("env", "restart", upgradedDatabase, "--wait")
	o.requireRows(rows+"started,", "the volume outlasts a restart")
}

// newVisitor returns a function that checks that the application still serves its first version. Each
// call makes an HTTPS request on a new connection.
func (o operator) newVisitor(config *tls.Config) func() error {
	address := net.JoinHostPort(o.Hosts()[0].Address.String(), fmt.Sprint(httpsPort))
	c := &http.Client{Transport: &http.Transport{
		TLSClientConfig: config, DisableKeepAlives: true,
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
