// This file tests that a fleet with a quorum and all its roles is not called healthy while something else is wrong.

package doctor_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// watched is a test fleet of three daemons, which the test calls through their admin sockets.
type watched struct {
	*bubble.Fleet
	t         *testing.T
	super     *pgx.Conn
	downloads string
	unready   atomic.Bool // whether node-c is unready

	mu  sync.Mutex
	log strings.Builder
}

func (w *watched) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.log.Write(p)
}

func (w *watched) logged(text string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Count(w.log.String(), text)
}

func watch(t *testing.T, test func(t *testing.T, w *watched)) {
	db := pgtest.New(t)
	synctest.Test(t, func(t *testing.T) {
		super, err := pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer super.Close(context.Background())
		w := &watched{t: t, super: super, downloads: t.TempDir()}
		w.Fleet = bubble.NewWith(t, db, bubble.Options{
			Size: 3, Seed: 4, Log: w,
			Config: func(cfg *config.Config) {
				cfg.Release.Publishers = []config.Publisher{{Kind: config.DirectoryPublisher, Name: "downloads", Path: w.downloads}}
			},
			Outside: func(n *bubble.Node, out *daemon.Outside) {
				out.Admin, out.API = out.API, nil
				out.Modules = append(out.Modules, func(daemon.Host) (daemon.Module, error) {
					return daemon.Module{Name: "test", Checks: []server.Check{{Name: "test", Ask: func(context.Context) error {
						if w.unready.Load() && n.Name == "node-c" {
							return errors.New("told to fail")
						}
						return nil
					}}}}, nil
				})
			},
		})
		w.healthy()
		test(t, w)
	})
}

func (w *watched) healthy() {
	w.t.Helper()
	w.Nodes[1].Await("HEALTHY", func(s health.ClusterStatus) bool { return s.Headline == health.Healthy })
}

func (w *watched) text(n *bubble.Node, path string) string {
	resp, err := n.Client().Get("http://localhost" + path)
	require.NoError(w.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(w.t, err)
	return string(body)
}

// shows waits until a Raft follower's cluster status has a finding with the given code. It then
// asserts that doctor, the console and the alert metric report the finding too.
func (w *watched) shows(code string) health.Finding {
	w.t.Helper()
	is := func(f health.Finding) bool { return f.Code == code && f.Severity != health.SeverityNote }
	s := w.Nodes[1].Await(code, func(s health.ClusterStatus) bool {
		// During an election the headline is UNKNOWN, whatever the findings are.
		return s.Headline != health.Unknown && slices.ContainsFunc(s.Findings, is)
	})
	require.Equal(w.t, health.Degraded, s.Headline)
	require.True(w.t, slices.ContainsFunc(get[diagnosis.Report](w.t, w.Nodes[1], "/v1/cluster/doctor").Findings(), is))
	page := w.text(w.Nodes[1], "/console/fleet")
	require.Contains(w.t, page, code)
	require.NotContains(w.t, page, "Nothing to do")
	w.Await("the metric of "+code, func() bool {
		<-time.After(5 * time.Second)
		return code == health.CodeElections || slices.ContainsFunc(w.Nodes, func(n *bubble.Node) bool {
			return strings.Contains(w.text(n, "/metrics"), `forgeyard_finding_active{code="`+code+`"} 1`)
		})
	})
	return s.Findings[slices.IndexFunc(s.Findings, is)]
}

func (w *watched) submit(labels ...string) (run runs.Run) {
	w.Nodes[0].Call(http.MethodPost, "/v1/runs", runs.RunSpec{Name: "run", Jobs: []runs.JobSpec{{Name: "job", Argv: []string{"true"}, Labels: labels}}}, &run)
	return run
}

func (w *watched) exec(sql string) {
	_, err := w.super.Exec(w.t.Context(), sql)
	require.NoError(w.t, err)
}

func (w *watched) value(sql string) (text string) {
	require.NoError(w.t, w.super.QueryRow(w.t.Context(), "SELECT coalesce(("+sql+")::text, '')").Scan(&text))
	return text
}

var succeed = runner.ExecutorFunc(func(context.Context, runner.Task, io.Writer) runner.Exit { return runner.Exit{Code: new(int)} })

func TestDoctorReportsJobsThatNoAgentCanRun(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		run := w.submit()
		require.Contains(t, w.shows(health.CodeNoAgent).Evidence, run.ID)
		w.StartAgent("agent-1", 1, succeed)
		w.healthy()
		w.submit("gpu")
		require.Contains(t, w.shows(health.CodeNoAgentFits).Evidence, "no living agent has the labels gpu")
	})
}

func TestDoctorReportsThatAgentsRejectTheScheduler(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		succeeded := func(n string) {
			w.Await(n+" jobs succeed", func() bool { return w.value("SELECT count(*) FROM forge.jobs WHERE state = 'succeeded'") == n })
		}
		agent := w.StartAgent("agent-1", 1, succeed)
		// Stamp the job offers with generation 5, so that the agent has seen a higher generation than the
		// scheduler's. The same happens when the database is restored from an old dump.
		w.exec(`CREATE FUNCTION public.later() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.generation := 5; RETURN NEW; END';
			CREATE TRIGGER later BEFORE INSERT ON forge.dispatch FOR EACH ROW EXECUTE FUNCTION public.later()`)
		w.submit()
		succeeded("1")
		w.exec("DROP FUNCTION public.later CASCADE")
		w.submit()
		require.Contains(t, w.shows(health.CodeSchedulerRefused).Evidence, agent.Name)

		var plan clustermodel.DatabaseRecovery
		w.Nodes[1].Call(http.MethodPost, dbrecovery.Path, clustermodel.DatabaseRecoveryRequest{Confirm: w.Nodes[1].Status().ClusterID.String(), StoreChoices: clustermodel.StoreChoices{Generation: 6}}, &plan)
		require.EqualValues(t, 6, plan.To)
		succeeded("2")
		w.healthy()
	})
}

func TestUnreadyVoterAndWrongChannelPointerAreReported(t *testing.T) {
	sample.Long(t)
	watch(t, func(t *testing.T, w *watched) {
		w.unready.Store(true)
		require.Equal(t, "node-c", w.shows(doctor.CodeUnready).Subject)
		w.unready.Store(false)
		w.healthy()

		w.Nodes[0].Call(http.MethodPost, "/v1/channels/app/stable", model.ChannelRequest{Publishers: &[]string{"downloads"}}, nil)
		stray := model.Pointer{Project: "app", Channel: "stable", Version: "9", Promotion: "lost", Seq: 1, Cluster: w.Nodes[0].Status().ClusterID.String(), Generation: 1, Epoch: 1}
		require.NoError(t, release.Directory(w.downloads).SwapPointer(t.Context(), stray, ""))
		require.Contains(t, w.shows(health.CodeChannel).Evidence, "the pointer names 9")
		require.NoError(t, os.RemoveAll(filepath.Join(w.downloads, "app")))
		w.healthy()
	})
}

func TestFrequentElectionsAreReported(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		var epoch fsm.Epoch
		for range 11 {
			var owner *bubble.Node
			owner, epoch = w.ActiveAbove(fsm.SchedulerLeader, epoch, w.Nodes...)
			require.NoError(t, owner.Coordination().StepDown(t.Context(), "test"))
		}
		w.shows(health.CodeElections)
	})
}

func TestMembershipAndMaintenanceChangesEachEmitOneEvent(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		a, c := w.Nodes[0], w.Nodes[2]
		told := func() string {
			return w.value("SELECT string_agg(coalesce(data->>'state', kind), ' ' ORDER BY seq) FROM forge.outbox WHERE kind LIKE 'member.%' AND data->>'name' = 'node-c'")
		}
		want := told()
		for _, step := range [][2]string{{"drain", "Draining"}, {"undrain", "Active"}, {"drain", "Draining"}, {"undrain", "Active"}} {
			a.Call(http.MethodPost, "/v1/cluster/"+step[0], clustermodel.MemberRequest{Node: c.Name}, nil)
			want += " " + step[1]
			w.Await("the events "+want, func() bool { return told() == want })
		}
		owner, epoch := w.ActiveAbove(fsm.SchedulerLeader, 0, w.Nodes...)
		require.NoError(t, owner.Coordination().StepDown(t.Context(), "test"))
		w.ActiveAbove(fsm.SchedulerLeader, epoch, w.Nodes...)
		w.healthy()
		require.Equal(t, want, told(), "a new leader repeats nothing")

		a.Call(http.MethodPost, "/v1/cluster/maintenance", clustermodel.MaintenanceRequest{State: fsm.NoScheduling, Reason: "test"}, nil)
		w.Await("its event", func() bool {
			return w.value("SELECT count(*) FROM coordination.events WHERE kind = 'cluster.maintenance'") == "1"
		})
		require.NotContains(t, troubled(t, a), "epochs")
		w.exec(`UPDATE coordination.events SET data = data || '{"state": "ReadOnly"}' WHERE kind = 'cluster.maintenance'`)
		require.Contains(t, w.text(a, "/v1/cluster/doctor"), "FY-REC-005")

		a.Call(http.MethodPost, "/v1/cluster/remove",
			clustermodel.MemberRequest{Node: c.ID.String(), Confirm: c.ID.String()}, nil)
		w.Await("the removal's event", func() bool { return strings.HasSuffix(told(), " member.removed") })
	})
}

func TestDaemonLogsQuorumLossAndReportsFurtherStopsAsUnsafe(t *testing.T) {
	watch(t, func(t *testing.T, w *watched) {
		const lost, back = `the quorum is lost, or this node is cut off from it" on=node-b`, `the quorum is back" on=node-b`
		require.Zero(t, w.logged(lost))
		w.Nodes[0].Kill()
		w.Isolate(w.Nodes[2])
		w.Await("the loss in the log", func() bool { return w.logged(lost) == 1 })
		require.False(t, get[diagnosis.WhatIf](t, w.Nodes[1], "/v1/cluster/whatif?lose=node-c").Allowed)
		w.Heal()
		w.Await("and its end", func() bool { return w.logged(back) == 1 })
		require.Equal(t, 1, w.logged(lost))
	})
}
