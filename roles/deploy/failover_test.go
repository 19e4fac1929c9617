// These tests inject faults into deployments. A participating daemon fails in each call, and the coordinator crashes, is partitioned, loses its quorum or
// misses the reply to a COMMIT.

package deploy_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestDeploymentIsAtomicWhenAnyParticipantCallFails(t *testing.T) {
	sample.Long(t)
	inFleet(t, func(t *testing.T, f *fleet) {
		for _, method := range participant.Methods() {
			for _, kind := range sample.Of("lose-reply", "error", "timeout", "crash") {
				name, fault := fmt.Sprint(kind, " ", method), fmt.Sprint(kind, " ", method)
				if kind == "crash" {
					fault = fmt.Sprint("lose-reply ", method)
				}
				owner, _, others := f.settled()
				victim := others[0]
				f.faults(victim).arm(t, fault)
				if method == participant.Rollback {
					f.faults(others[1]).arm(t, "error commit")
				}
				target := f.start(owner)
				if f.awaitHit(victim, fault); kind == "crash" {
					victim.Kill()
				}
				target = f.conclude(owner, target)

				want := model.Reverted
				switch {
				case method == participant.Inspect, method == participant.Stage:
					want = model.Refused
				case method == participant.Finalize:
					want = model.Live
				case method == participant.Prepare, method == participant.Rollback, kind == "crash":
					want = model.Failed
				}
				require.Equal(t, want, target.State, "%s: %s", name, target.Cause)
				if want == model.Failed {
					require.Equal(t, method == participant.Prepare && kind != "crash", *target.Receipt.RollbackVerified, name)
				}
				if want != model.Live && method != participant.Rollback {
					require.Contains(t, target.Cause, victim.Name, name)
				}
				if kind == "crash" {
					require.NoError(t, victim.Start(daemon.Start{}))
				}
			}
		}
		f.settled()
	})
}

func TestDeploymentRecoversFromLosingItsCoordinatorInAnyPhase(t *testing.T) {
	sample.Long(t)
	inFleet(t, func(t *testing.T, f *fleet) {
		for _, how := range sample.Of("killed", "cut off") {
			for _, phase := range phases {
				owner, epoch, others := f.settled()
				f.faults(owner).arm(t, "stop "+string(phase))
				if phase == model.PhaseRollback {
					f.faults(others[1]).arm(t, "error commit")
				}
				target := f.start(owner)
				if f.awaitHit(owner, "stop "+string(phase)); how == "killed" {
					owner.Kill()
				} else {
					f.Isolate(owner)
				}
				target = f.conclude(others[0], target)
				requireRecovered(t, target, phase, epoch, owner.Name)
				f.api(others[0]).runs(f.live)
				_, err := f.sql.Exec(t.Context(), `SELECT coordination.fence(3::smallint, $1, $2)`, others[0].Coordination().View().Generation, epoch)
				require.ErrorContains(t, err, "FY001", "PostgreSQL refuses the old epoch")
				if how == "killed" {
					require.NoError(t, owner.Start(daemon.Start{}))
				} else {
					f.api(owner).runs(f.live) // The partitioned node needs only PostgreSQL to load the live revision.
					f.Heal()
				}
			}
		}
		f.settled()
	})
}

// These cases share one fleet. They are plain functions because synctest does not allow subtests. To see which case failed, read the stack trace.
func TestDeploymentsSurviveDatabaseQuorumAndActorFaults(t *testing.T) {
	sample.Long(t)
	inFleetStaging(t, 2*time.Minute, func(t *testing.T, f *fleet) {
		stageOutlastsACall(t, f)
		recoveredDatabaseEndsALostTransaction(t, f)
		faultsOfClaimAndDecision(t, f)
		killedParticipantActorKeepsItsRollbackData(t, f)
		heldRequestContinuesOnTheWinner(t, f)
		quorumLossEndsInAReceipt(t, f)
		onlyTheNewestTargetIsClaimedAndNotInMaintenance(t, f) // This case must run last, because it leaves the cluster in maintenance.
	})
}

func stageOutlastsACall(t *testing.T, f *fleet) {
	owner, _, others := f.settled()
	f.faults(others[0]).arm(t, "slow load")
	target := f.conclude(owner, f.start(owner))
	require.Equal(t, model.Live, target.State, target.Cause)
	f.faults(others[0]).disarm(t, "slow load")
}

// requireRecovered checks the outcome of a deployment whose coordinator became unreachable in the given phase. The next coordinator must have
// marked it as failed, unless it had already gone live.
func requireRecovered(t *testing.T, target model.Target, phase model.Phase, epoch fsm.Epoch, coordinator string) {
	t.Helper()
	if phase == model.PhaseFinalize {
		require.Equal(t, model.Live, target.State, target.Cause)
		return
	}
	require.Equal(t, model.Failed, target.State, phase)
	require.EqualValues(t, "coordinator_lost", target.Receipt.FailureCode, target.Cause)
	require.Contains(t, target.Cause, "phase "+string(phase))
	require.Greater(t, target.Receipt.Epoch, epoch)
	require.Equal(t, "unreachable", outcomes(target)[coordinator])
}

const lossMark = "lose this reply"

// lossy is a connection to PostgreSQL that breaks after a commit, so that the client misses the reply. It breaks when a reply contains the text lossMark.
type lossy struct{ net.Conn }

func (c lossy) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !bytes.Contains(p[:n], []byte(lossMark)) {
		return n, err
	}
	readyForQuery := []byte("Z\x00\x00\x00\x05I")
	for reply := bytes.Clone(p[:n]); err == nil && !bytes.Contains(reply, readyForQuery); reply = append(reply, p[:n]...) {
		n, err = c.Conn.Read(p)
	}
	return 0, errors.Join(io.ErrUnexpectedEOF, c.Close())
}

func (f *fleet) onMove(to model.State, statement string) {
	_, err := f.sql.Exec(f.t.Context(), `
		CREATE OR REPLACE FUNCTION public.fault() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN `+statement+`; RETURN NULL; END $$;
		CREATE OR REPLACE TRIGGER fault AFTER UPDATE OF state ON forge.deploy_targets FOR EACH ROW WHEN (NEW.state = '`+string(to)+`') EXECUTE FUNCTION public.fault()`)
	require.NoError(f.t, err)
}

func faultsOfClaimAndDecision(t *testing.T, f *fleet) {
	for _, c := range []struct {
		move      model.State
		statement string
		want      model.State
		code      string
	}{
		{model.Deploying, "RAISE NOTICE '" + lossMark + "'", model.Failed, "coordinator_lost"},
		{model.Live, "RAISE NOTICE '" + lossMark + "'", model.Live, ""},
		{model.Live, "RAISE 'no room'", model.Reverted, "decision_failed"},
	} {
		owner, epoch, _ := f.settled()
		f.onMove(c.move, c.statement)
		target := f.conclude(owner, f.start(owner))
		require.Equal(t, c.want, target.State, target.Cause)
		require.EqualValues(t, c.code, target.Code)
		_, after, _ := f.settled()
		require.Equal(t, c.want != model.Reverted, after > epoch, "only a lost reply costs the epoch")
	}
	_, err := f.sql.Exec(t.Context(), `DROP TRIGGER fault ON forge.deploy_targets`)
	require.NoError(t, err)
}

func quorumLossEndsInAReceipt(t *testing.T, f *fleet) {
	owner, _, others := f.settled()
	f.faults(others[0]).arm(t, "lose-reply commit")
	target := f.start(owner)
	f.awaitHit(others[0], "lose-reply commit")
	f.Isolate(owner)
	f.Isolate(others[0])

	status, text := f.api(owner).do(http.MethodPost, deploytest.VersionHook, nil)
	require.Equal(t, http.StatusServiceUnavailable, status, "a request is held, and then refused")
	require.Contains(t, text, "FY-DEPLOY-005")
	<-time.After(5 * time.Second)
	for _, n := range f.Nodes {
		require.False(t, f.api(n).ready(), "the tokens have expired here, but not by the database's clock")
	}
	f.setDatabaseClock(time.Minute)
	target = f.conclude(owner, target)
	require.Equal(t, model.Failed, target.State)
	require.EqualValues(t, "expired", target.Receipt.FailureCode)
	for _, n := range f.Nodes {
		f.api(n).runs(f.live)
	}

	target = f.start(owner)
	<-time.After(3 * time.Second)
	require.Equal(t, model.Built, ask[model.Target](f.api(owner), http.MethodGet, "/v1/deployments/"+target.ID, nil).State, "nothing is claimed without a quorum")
	aborted := ask[model.Target](f.api(owner), http.MethodPost, "/v1/deployments/"+target.ID+"/abort", nil)
	require.Equal(t, model.Refused, aborted.State)
	f.Heal()
	f.settled()
}

func killedParticipantActorKeepsItsRollbackData(t *testing.T, f *fleet) {
	owner, _, others := f.settled()
	f.faults(owner).arm(t, "hold commit")
	f.faults(others[0]).arm(t, "error commit")
	target := f.start(owner)
	f.awaitHit(owner, "hold commit")
	for _, n := range f.Nodes {
		require.NoError(t, n.Actors().Crash("services/"+deploy.ParticipantService))
		require.NoError(t, n.Actors().Crash("services/"+deploy.ConvergenceService))
	}
	<-time.After(2 * time.Second)
	for _, n := range f.status(owner).Nodes {
		require.False(t, n.Report.Ready)
		require.Equal(t, target.Revision, n.Report.Revision)
	}
	f.faults(owner).disarm(t, "hold commit")
	require.Equal(t, map[string]string{"node-a": "restored", "node-b": "restored", "node-c": "restored"}, outcomes(f.conclude(owner, target)))
	f.settled()
}

func heldRequestContinuesOnTheWinner(t *testing.T, f *fleet) {
	for _, abort := range []bool{true, false} {
		owner, _, others := f.settled()
		f.faults(owner).arm(t, "hold commit")
		target := f.start(owner)
		f.awaitHit(owner, "hold commit")
		version, submitted := make(chan string, 1), make(chan int, 1)
		go func() { version <- f.api(others[0]).version() }()
		go func() {
			status, _ := f.api(others[1]).do(http.MethodPost, "/v1/runs", []byte(aRun))
			submitted <- status
		}()
		<-time.After(2 * time.Second)
		require.Empty(t, version)
		require.Empty(t, submitted)
		_, public := f.api(owner).do(http.MethodGet, "/status", nil)
		require.Contains(t, public, `"state":"deploying","stage":"commit"`)
		status, _ := f.api(owner).do(http.MethodGet, "/v1/runs", nil)
		require.Equal(t, http.StatusOK, status, "reads are not held")
		if abort {
			ask[model.Target](f.api(owner), http.MethodPost, "/v1/deployments/"+target.ID+"/abort", nil)
		}
		f.faults(owner).disarm(t, "hold commit")
		target = f.conclude(owner, target)
		require.Equal(t, abort, target.State == model.Reverted && target.Code == "aborted", target.Cause)
		require.Equal(t, f.live, <-version)
		require.Equal(t, http.StatusCreated, <-submitted)
	}
}

func onlyTheNewestTargetIsClaimedAndNotInMaintenance(t *testing.T, f *fleet) {
	owner, _, others := f.settled()
	f.faults(owner).arm(t, "hold commit")
	first := f.start(owner)
	f.awaitHit(owner, "hold commit")
	second, third := f.start(owner), f.start(others[0])
	f.Commit(func(v fsm.View) fsm.Command {
		return fsm.SetMaintenance{ExpectedEpoch: v.MaintenanceEpoch, State: fsm.ReadOnly}
	})
	f.faults(owner).disarm(t, "hold commit")

	a := f.api(owner)
	require.Equal(t, model.Live, a.ended(first).State, "a claimed deployment is finished")
	require.Equal(t, model.Superseded, a.ended(second).State)
	require.Contains(t, a.ended(third).Cause, "maintenance: ReadOnly")
	_, text := a.do(http.MethodPost, "/v1/deploy/rollback", nil)
	require.Contains(t, text, "FY-API-020")
}
