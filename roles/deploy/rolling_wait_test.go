//go:build e2e

// This file tests that a rolling deployment waits during cluster maintenance, and when continuing would endanger
// the quorum. It also tests that a coordinator does not act on a stored step that it does not recognize.

package deploy_test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/model"
	processes "github.com/forgeyard/forgeyard/testkit/fleet"
)

// holdAt starts a rolling deployment of the given file, and makes the coordinator hang just after it records
// the given action. Once the coordinator hangs, holdAt returns its daemon and the deployment request.
func (f rollingFleet) holdAt(action, file string) (owner *processes.Node, target model.Target) {
	owner, _, _ = f.settled()
	f.faults(owner).arm(f.t, "hold "+action)
	f.cli("deploy apply --no-wait " + file).succeeded()
	await(f.t, "the coordinator stores "+action, func() bool { return f.faults(owner).hit("hold " + action) })
	return owner, f.newest()
}

// waits asserts that the rolling deployment is waiting, and that `deploy status` shows the given reason.
func (f rollingFleet) waits(owner *processes.Node, reason string) {
	f.t.Helper()
	await(f.t, "the coordinator waits: "+reason, func() bool {
		log, err := os.ReadFile(owner.LogFile())
		require.NoError(f.t, err)
		return slices.ContainsFunc(strings.Split(string(log), "\n"), func(line string) bool {
			return strings.Contains(line, "the rolling deployment waits") && strings.Contains(line, reason)
		})
	})
	require.Regexp(f.t, "waiting .*"+reason, strings.Join(strings.Fields(runCLI(f.t, owner.Endpoint(), "deploy status").succeeded()), " "))
}

func (f rollingFleet) waitsForMaintenanceAndQuorum(t *testing.T, file, digest string) {
	owner, target := f.holdAt("stage", file)
	name, a := target.RollingSteps[0].Name, f.api(owner)
	f.cli("cluster maintenance read-only --reason test --yes").succeeded()
	f.faults(owner).arm(t, "hold verify")
	f.faults(owner).disarm(t, "hold stage")
	f.waits(owner, "in maintenance")
	require.Equal(t, []string{"stage"}, actions(f.newest(), name))
	f.cli("cluster maintenance normal --yes").succeeded()

	await(t, "the node runs the new image", func() bool {
		return slices.ContainsFunc(ask[model.StatusDocument](a, http.MethodGet, "/v1/deploy/status", nil).Nodes, func(n model.NodeStatus) bool {
			return n.Report != nil && n.Report.Image.Hex() == digest && n.Report.Incarnation == n.Incarnation && n.Report.NotServing == ""
		})
	})
	replaced, err := f.Node(name)
	require.NoError(t, err)
	pid := replaced.PID()
	third := f.Nodes()[slices.IndexFunc(f.Nodes(), func(n *processes.Node) bool { return n != owner && n != replaced })]
	require.NoError(t, third.Kill())
	await(t, "the quorum cannot spare the node", func() bool { return runCLI(t, owner.Endpoint(), "cluster can-stop "+name).code != 0 })
	ask[model.Target](a, http.MethodPost, "/v1/deployments/"+target.ID+"/abort", nil)
	f.faults(owner).disarm(t, "hold verify")
	f.waits(owner, "once it can be stopped without losing the quorum")
	require.Equal(t, pid, replaced.PID())

	require.NoError(t, third.Resume(t.Context()))
	target = f.conclude(owner, target, model.Failed, "aborted")
	require.Equal(t, "restored", outcomes(target)[name])
}

func (f rollingFleet) leavesAnUnknownStepAlone(t *testing.T, file string) {
	owner, target := f.holdAt("stage", file)
	sql, err := pgx.Connect(t.Context(), f.DSN("forgeyard_app"))
	require.NoError(t, err)
	defer sql.Close(context.Background())
	_, err = sql.Exec(t.Context(), fmt.Sprintf(`SELECT set_config('forgeyard.fence', '3:1:1', true);
		INSERT INTO forge.rolling_steps (deployment_id, seq, node, name, action, previous, was_drained, outcome, code, cause)
		SELECT deployment_id, 2, node, name, 'warm-up', previous, was_drained, '', '', '' FROM forge.rolling_steps WHERE deployment_id = '%s'`, target.Deployment.ID))
	require.NoError(t, err)
	f.faults(owner).disarm(t, "hold stage")
	f.waits(owner, "does not know the step")
	require.Equal(t, []string{"stage", "warm-up"}, actions(f.newest(), target.RollingSteps[0].Name))
	// Aborting cannot roll the node back, because the node is at a deployment step that is unknown to this Forgeyard version.
	require.Contains(t, f.cli("deploy abort").exited(1), "rollback was not confirmed")
	require.Contains(t, f.conclude(owner, target, model.Failed, "aborted").Cause, "warm-up")
}
