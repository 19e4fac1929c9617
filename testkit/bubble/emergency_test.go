// This file tests the cluster commands while a daemon hangs or is partitioned, and while work fails.

package bubble_test

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// commandLine runs CLI commands against three daemons, and tries their administration sockets in order.
type commandLine struct {
	*bubble.Fleet
	t       *testing.T
	sockets map[string]*http.Client
	hangs   func(*http.Request) bool // selects the requests that never get a response
	hung    []string                 // the HTTP methods of the requests that were left hanging
}

func withCommandLine(t *testing.T, test func(*testing.T, *commandLine), modules ...daemon.NewModule) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		o := &commandLine{t: t, sockets: map[string]*http.Client{}, hangs: func(*http.Request) bool { return false }}
		o.Fleet = bubble.NewWith(t, db, bubble.Options{Size: 3, Seed: 1, Outside: func(n *bubble.Node, out *daemon.Outside) {
			out.Admin, o.sockets[n.Name] = n.AdminSocket()
			out.Modules = modules
		}})
		o.ActiveAbove(fsm.SchedulerLeader, 0, o.Nodes...)
		test(t, o)
	})
}

func (o *commandLine) RoundTrip(r *http.Request) (*http.Response, error) {
	if o.hangs(r) {
		o.hung = append(o.hung, r.Method)
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	return o.sockets[r.URL.Host].Transport.RoundTrip(r)
}

func (o *commandLine) try(line string) (code int, output string) {
	var endpoints []string
	for _, n := range o.Nodes {
		endpoints = append(endpoints, "http://"+n.Name)
	}
	var text strings.Builder
	streams := cli.IO{In: strings.NewReader(""), Out: &text, Err: &text, Environ: []string{"FORGEYARD_ENDPOINTS=" + strings.Join(endpoints, ",")}}
	code = cli.Run(o.t.Context(), streams, cli.Deps{Transport: o}, strings.Fields(line))
	return code, text.String()
}

func (o *commandLine) run(line string) string {
	o.t.Helper()
	code, output := o.try(line)
	require.Zero(o.t, code, "%s: %s", line, output)
	return output
}

func TestCommandsSkipEndpointsThatHang(t *testing.T) {
	sample.Long(t)
	withCommandLine(t, func(t *testing.T, o *commandLine) {
		o.hangs = func(r *http.Request) bool { return r.URL.Host != o.Nodes[2].Name }
		for _, line := range []string{
			"token create ci --permission run.read", "token revoke ci", "cluster maintenance no-scheduling --reason test --yes", "cluster maintenance normal",
			"cluster transfer-leader --yes", "cluster drain " + o.Nodes[0].Name + " --yes", "cluster undrain " + o.Nodes[0].Name, "cluster snapshot export " + t.TempDir() + "/state",
		} {
			o.hung = nil
			o.run(line)
			require.Equal(t, []string{"GET", "GET"}, o.hung, "%s: a daemon that wakes up must find no change waiting", line)
		}

		// If a daemon starts hanging after the client has probed it, a dry run is retried at another daemon, but a change is not.
		o.hangs = func(r *http.Request) bool { return r.URL.Host == o.Nodes[0].Name && r.Method == http.MethodPost }
		o.run("cluster maintenance normal")
		_, output := o.try("token create late --permission run.read")
		require.Contains(t, output, client.CodeLost)
		require.NotContains(t, o.run("token list"), "late")
	})
}

func TestCommandsSkipAPartitionedDaemon(t *testing.T) {
	withCommandLine(t, func(t *testing.T, o *commandLine) {
		export := func() (index uint64, output string) {
			file := filepath.Join(t.TempDir(), "state")
			output = o.run("cluster snapshot export " + file)
			content, err := os.ReadFile(file)
			require.NoError(t, err)
			state, err := fsm.DecodeSnapshot(content)
			require.NoError(t, err)
			return state.View().Index, output
		}
		o.run("token create old --permission run.read")
		o.Isolate(o.Nodes[0])
		o.ActiveAbove(fsm.SchedulerLeader, 0, o.Nodes[1:]...)
		o.Await("the first daemon has lost its leader", func() bool { return o.Nodes[0].Coordination().View().KnownLeader.IsZero() })
		o.run("token revoke old")
		o.run("token create new --permission run.read")
		o.run("token revoke new") // The first daemon does not know this token.
		revoked := o.Leader().Coordination().View().Index
		require.Less(t, o.Nodes[0].Coordination().View().Index, revoked)

		index, output := export()
		require.GreaterOrEqual(t, index, revoked)
		require.NotContains(t, output, "warning")

		o.Isolate(o.Nodes[1])
		index, output = export()
		require.GreaterOrEqual(t, index, revoked, "without a quorum, the newest state is exported")
		require.Contains(t, output, "may be outdated")
	})
}

func TestCommandsShowFailingBackgroundWorkUntilItRecovers(t *testing.T) {
	sample.Long(t)
	var repaired atomic.Bool
	attempt := func(failure string) error {
		if repaired.Load() {
			return nil
		}
		return errors.New(failure)
	}
	failing := func(h daemon.Host) (daemon.Module, error) {
		step := func(context.Context, cluster.RoleGuard) (time.Duration, error) {
			return time.Second, attempt("no such table")
		}
		return daemon.Module{
			Name: "shop", RoleName: "Shop", Role: &actors.RoleSpec{Role: fsm.FirstCustomRole, Loops: []actors.Loop{h.Loop("count", nil, step)}},
			Background: []actors.Service{
				{Name: "panics", Run: func(context.Context) error { panic("out of range") }},
				{Name: "retries", Run: func(ctx context.Context) error {
					for backoff.Sleep(ctx, time.Second) == nil {
						actors.Report(ctx, attempt("no such queue"))
					}
					return nil
				}},
			},
		}, nil
	}
	withCommandLine(t, func(t *testing.T, o *commandLine) {
		o.ActiveAbove(fsm.FirstCustomRole, 0, o.Nodes...)
		<-time.After(6 * time.Second)
		for _, n := range o.Nodes {
			require.Regexp(t, `Shop .*failing: loop count .*no such table`, o.run("cluster roles --endpoint http://"+n.Name))
		}
		require.Contains(t, o.run("cluster why role/Shop"), "no such table")
		<-time.After(time.Minute)
		_, report := o.try("cluster doctor -o json")
		require.Regexp(t, `(?s)FY-CHECK-031.*background/shop.panics.*out of range`, report)
		require.Regexp(t, `(?s)FY-CHECK-031.*background/shop.retries.*no such queue`, report)
		require.Contains(t, o.run("actors --tree"), "shop.retries")

		repaired.Store(true)
		<-time.After(10 * time.Second)
		require.NotContains(t, o.run("cluster roles"), "failing")
		_, report = o.try("cluster doctor -o json")
		require.NotContains(t, report, "shop.retries")
	}, failing)
}
