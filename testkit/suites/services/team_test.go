//go:build e2e

// This file sets up a fleet of real processes with three hosts, used through the CLI. The test binary is the service.

package services

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/websocket"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "service" {
		log.Fatal(service(os.Getenv("FORGEYARD_VERSION")))
	}
	os.Exit(m.Run())
}

// service is the HTTP server that the tests deploy. It has no graceful shutdown, so a request that is open at SIGTERM is lost.
func service(version string) error {
	if len(os.Args) > 2 {
		return fmt.Errorf("cannot start: %s", os.Args[2])
	}
	log.Printf("%s began at %d", version, time.Now().UnixNano())
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, version) })
	http.HandleFunc("/port", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, os.Getenv("PORT")) })
	http.HandleFunc("/slow", func(w http.ResponseWriter, _ *http.Request) {
		<-time.After(700 * time.Millisecond)
		fmt.Fprint(w, version)
	})
	socket := websocket.Handler(func(c *websocket.Conn) {
		for text := ""; websocket.Message.Receive(c, &text) == nil; {
			_ = websocket.Message.Send(c, version)
		}
	})
	http.Handle("/socket", socket)
	handleAPI(version, socket)
	return http.ListenAndServe("127.0.0.1:"+os.Getenv("PORT"), nil)
}

const patience = 2 * time.Minute

type team struct {
	patience time.Duration // replaces the constant, for benchmarks with much data
	*fleet.Fleet
	t         testing.TB
	dir       string
	addresses []string // the public address of each host
	versions  int

	needsSignIn bool // whether the API needs credentials, so that commands use the administration sockets
}

// newTeam starts a fleet, and creates the environment shop/production. The parameter more holds extra lines for the environment's file.
func newTeam(t testing.TB, opts fleet.Options, more string) *team {
	dir, err := os.MkdirTemp("", "services") // Avoid t.TempDir, whose paths are too long for Unix sockets.
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, runner.RemoveTree(dir)) })
	m := &team{t: t, dir: dir, needsSignIn: opts.OIDC != ""}
	opts.Dir, opts.Hosts, opts.Agents = dir, cmp.Or(opts.Hosts, 3), 1
	opts.Binary = cmp.Or(opts.Binary, scenario.Binary(t))
	m.Fleet, err = fleet.Start(t.Context(), opts)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, m.Stop(context.Background())) })
	l, err := net.Listen("tcp", "127.0.0.11:0")
	require.NoError(t, err)
	_, port, _ := net.SplitHostPort(l.Addr().String())
	require.NoError(t, l.Close())
	for _, h := range m.Hosts() {
		m.run("host", "label", h.Name, rollouts.Label)
		m.addresses = append(m.addresses, net.JoinHostPort(h.Address.String(), port))
	}
	m.run("env", "set", m.write("production.yaml", fmt.Sprintf("name: %s\nhosts: %s\nlisten: %s\n%s", production, rollouts.Label, port, more)))
	return m
}

func (m *team) write(name, text string) string {
	path := filepath.Join(m.dir, name)
	require.NoError(m.t, os.WriteFile(path, []byte(text), 0o600))
	return path
}

func (m *team) try(args ...string) (code int, out string) {
	var text bytes.Buffer
	code = m.invoke(&text, &text, args...)
	return code, text.String()
}

// invoke runs a command of the CLI against the team's fleet, and returns its exit code.
func (m *team) invoke(stdout, stderr *bytes.Buffer, args ...string) int {
	var endpoints []string
	for _, n := range m.Nodes() {
		if m.needsSignIn {
			endpoints = append(endpoints, n.Socket())
		} else {
			endpoints = append(endpoints, n.Endpoint())
		}
	}
	io := cli.IO{In: strings.NewReader(""), Out: stdout, Err: stderr, Environ: []string{"FORGEYARD_ENDPOINTS=" + strings.Join(endpoints, ",")}}
	return cli.Run(m.t.Context(), io, cli.Deps{},
		append([]string{"--timeout", cmp.Or(m.patience, patience).String()}, args...))
}

func (m *team) run(args ...string) string {
	m.t.Helper()
	code, out := m.try(args...)
	require.Zero(m.t, code, "forgeyard %s\n%s", strings.Join(args, " "), out)
	return out
}

// rollout runs an env command that prints a rollout.
func (m *team) rollout(verb string, args ...string) (r model.Rollout) {
	m.t.Helper()
	var stdout, stderr bytes.Buffer
	args = append([]string{"env", verb, production, "-o", "json"}, args...)
	require.Zero(m.t, m.invoke(&stdout, &stderr, args...), "forgeyard %s\n%s%s", strings.Join(args, " "), &stdout, &stderr)
	require.NoError(m.t, json.NewDecoder(&stdout).Decode(&r), "%s", &stderr)
	return r
}

// release creates the next release of the project "shop" and returns its version. It appends `args` to
// the service's command line, and `more` to service.yaml.
func (m *team) release(args, more string) (version string) {
	exe, err := os.Executable()
	require.NoError(m.t, err)
	m.versions++
	version = fmt.Sprint("1.0.", m.versions)
	m.run("release", "create", "shop", version, "--file", m.write(model.DefaultServiceFile, fmt.Sprintf("run: [%q, service%s]\n%s\n", exe, args, more)))
	return version
}

func (m *team) await(what string, ok func() bool) {
	m.t.Helper()
	for begun := time.Now(); !ok(); <-time.After(10 * time.Millisecond) {
		require.Less(m.t, time.Since(begun), cmp.Or(m.patience, patience), what)
	}
}

// holds reports whether a query returns true.
func (m *team) holds(sql string, args ...any) (ok bool) {
	return m.Query(m.t.Context(), sql, args, &ok) == nil && ok
}

func (m *team) awaitPhase(r model.Rollout, phase model.Phase) {
	m.t.Helper()
	m.await("the phase "+string(phase), func() bool {
		return m.holds(`SELECT progress->'phases' @> jsonb_build_array(jsonb_build_object('phase', $2::text)) FROM forge.rollouts WHERE id = $1`, r.ID, string(phase))
	})
}
