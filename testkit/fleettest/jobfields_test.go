// A job with fields that the released build does not know, in a fleet of released daemons.

package fleettest

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

func TestReleasedBuildsDropNoJobField(t *testing.T) {
	dir, err := os.MkdirTemp("", "fyt") // short, for the sockets in it
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	link, previous, current := filepath.Join(t.TempDir(), "forgeyard"), released.Binary(t), scenario.Binary(t)
	install := func(binary string) {
		require.NoError(t, os.RemoveAll(link))
		require.NoError(t, os.Symlink(binary, link))
	}
	install(previous)
	f, err := fleet.Start(t.Context(), fleet.Options{Dir: dir, Binary: link})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.Stop(context.Background())) })
	o := operator{t, f, current}
	leader := o.leader()
	node := slices.DeleteFunc(f.Nodes(), func(n *fleet.Node) bool { return n == leader })[0]

	file := filepath.Join(t.TempDir(), "report.yaml")
	run := `jobs: [{name: test, run: "touch a.xml; exit 1", outputs: [{name: report, path: "*.xml", when: always}]}]`
	require.NoError(t, os.WriteFile(file, []byte(run), 0o600))
	refusal, _ := o.try("run", "submit", file, "--endpoint", node.Endpoint())
	require.Contains(t, refusal, `"when"`)

	// An upgraded daemon takes the run and stops, so that only released ones schedule and deliver it.
	install(current)
	o.stop(node)
	require.NoError(t, node.Resume(t.Context()))
	o.await("the upgraded daemon is ready", func() bool { return node.Call(t.Context(), http.MethodGet, "/readyz", nil, nil) == nil })
	o.run("run", "submit", file, "--endpoint", node.Endpoint())
	o.stop(node)
	var id string
	require.NoError(t, f.Query(t.Context(), `SELECT id FROM forge.runs`, nil, &id))
	o.await("the released agents do not fit", func() bool {
		why, _ := o.try("run", "why", id, "--endpoint", leader.Endpoint())
		return strings.Contains(why, "lacks forgeyard:outputs")
	})

	agent := f.Agents()[0]
	require.NoError(t, agent.Kill())
	require.NoError(t, agent.Start())
	require.NoError(t, f.WaitFinished(t.Context(), 1))
	var kept string
	require.NoError(t, f.Query(t.Context(), `SELECT concat_ws(' ', l.agent_id, l.outcome, x.name) FROM forge.leases l JOIN forge.artifacts x ON x.lease_id = l.id`, nil, &kept))
	require.Equal(t, agent.Name+" failed report", kept)
}
