// This file has the fleet on which the actions of the console are tested.

package services

import (
	"context"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	apiclient "github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
)

// office is a fleet with a shop, a channel, a repository and an agent.
type office struct {
	*shop
	api      *apiclient.Client // acts as another person than the console's visitor
	operator browser
	lacking  map[access.Permission]browser

	resume func() // lets the coordinator continue
}

const shopRepository = "acme/shop"

// inOffice runs a test on a fleet of three daemons that also builds.
func inOffice(t *testing.T, test func(*testing.T, *office)) {
	forge := t.TempDir()
	pushes.NewRepo(t, filepath.Join(forge, shopRepository+".git")).
		Commit("refs/heads/main", "", pushes.Files{".forgeyard.yaml": "jobs: {test: {argv: [wait]}}"})
	configure := func(cfg *config.Config) {
		cfg.Roles = append(cfg.Roles, fsm.SourceCoordinator)
		cfg.Source.Forges = []config.Forge{{Kind: config.GitForge, Name: "work", URL: forge, Poll: time.Hour}}
	}
	inWorldWith(t, 3, configure, func(t *testing.T, w *world) {
		o := &office{shop: w.newShop(), lacking: map[access.Permission]browser{}}
		var err error
		o.api, err = apiclient.NewWithTransport([]string{"http://localhost"}, w.via.Client().Transport)
		require.NoError(t, err)
		w.StartAgent("agent", 4, runner.ExecutorFunc(func(ctx context.Context, _ runner.Task, _ io.Writer) runner.Exit {
			<-ctx.Done()
			return runner.Exit{}
		}))
		o.admin.exits(0, "", "repo", "add", "work", shopRepository, "--release", "main=shop/stable")
		o.operator = o.visitor("operator", "")
		test(t, o)
	})
}

// visitor returns a browser with a token that has every permission of daily work, except one.
func (o *office) visitor(name string, without access.Permission) browser {
	var all []string
	for _, p := range access.Permissions() {
		if p != without && p != access.ClusterRecover {
			all = append(all, string(p))
		}
	}
	return browser{o.world, o.via, o.withToken(name, "--permission", strings.Join(all, ",")).token}
}

// answerOf returns a function that returns the answer of a call which has to succeed.
func answerOf[T any](doc T, err error) func(*office) T {
	return func(o *office) T {
		o.t.Helper()
		require.NoError(o.t, err)
		return doc
	}
}

// requireRefusal checks that a confirmation has a reason that matches the pattern, and no button.
func (f consoleForm) requireRefusal(pattern string) {
	f.w.t.Helper()
	require.Regexp(f.w.t, pattern, textOf(f.page), f.action)
	require.NotContains(f.w.t, f.page, `name="confirmed"`, f.action)
}

func (o *office) maintain(state fsm.Maintenance) {
	o.admin.exits(0, "", "cluster", "maintenance", state.String(), "--reason", "a test", "--yes")
	for _, n := range o.Nodes {
		n.Await("the state has changed", func(s health.ClusterStatus) bool { return s.Maintenance.State == state })
	}
}
