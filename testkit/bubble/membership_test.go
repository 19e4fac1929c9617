// This file tests an operator's changes of membership and leadership under faults.

package bubble

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/admin"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// TestClusterGrowsAndShrinksDespiteLeaderFaults goes from 1 to 3 to 5 to 3 voters. The leader is killed or partitioned at a seeded moment of every change.
func TestClusterGrowsAndShrinksDespiteLeaderFaults(t *testing.T) {
	sample.Long(t)
	for seed := range uint64(2) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			operate(t, 1, seed, func(t *testing.T, f *Fleet) {
				random, faults := rand.New(rand.NewPCG(seed, 0)), int(seed)
				interrupted := func(name string, req any) {
					leader, through := f.Leader(), f.running()[random.IntN(len(f.running()))]
					var first sync.WaitGroup
					// The error is ignored, because the fault injected below may interrupt the command.
					first.Go(func() { _ = through.command(name, req, nil) })
					f.pass(time.Duration(random.IntN(60)) * time.Millisecond)
					if faults++; faults%2 == 0 {
						leader.Kill()
					} else {
						f.Isolate(leader)
					}
					f.pass(2 * time.Second)
					f.Heal()
					if !leader.Running() {
						require.NoError(t, leader.Start(daemon.Start{}))
					}
					first.Wait()
					f.retryCommand(name, req, nil)
				}
				finish := f.load(t, f.Nodes[0])
				for voters := 2; voters <= 5; voters++ {
					n := f.start(false)
					f.awaitMember(n)
					interrupted("promote", model.PromoteRequest{Node: n.Name})
					f.requireVoters(voters)
				}
				for voters := 4; voters >= 3; voters-- {
					leaving := f.Leader()
					if leaving == f.Nodes[0] { // Never remove the first daemon, because it is the only one that the agent knows.
						leaving = f.running()[1]
					}
					interrupted("remove", removal(leaving, false))
					f.Await(leaving.Name+" exits", func() bool { return leaving.Ended() != "" })
					leaving.Stop()
					f.requireVoters(voters)
				}
				finish()
				require.Greater(t, f.Leader().Coordination().View().RaftTerm, uint64(6), "the faults caused no elections")
			})
		})
	}
}

func TestRemovedNodeIsRefusedAndCannotStartAnElection(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		leader := f.Leader()
		lost, other := f.except(leader)[0], f.except(leader)[1]
		lost.Kill()
		requireCode(t, other.command("remove", removal(leader, true), nil), "1 of 2 voters available")
		requireCode(t, other.command("remove", removal(lost, false), nil), "unreachable and cannot be drained")
		requireCode(t, other.command("remove", model.MemberRequest{Node: lost.Name, Confirm: other.Name, Force: true},
			nil), admin.ErrUnconfirmed.Code)
		require.NoError(t, other.command("remove", removal(lost, true), nil))
		before := leader.Coordination().View()

		require.NoError(t, lost.Start(daemon.Start{}))
		require.Len(t, lost.Coordination().View().Members, 3, "it still believes that it is a voter")
		reason := ""
		f.Await("it learns of its removal", func() bool { reason = lost.Ended(); return reason != "" })
		require.Contains(t, reason, membership.ErrRemoved.Code)
		f.pass(5 * time.Second) // The harness keeps the removed node running, so it tries to start elections.
		require.False(t, lost.ready())
		for _, n := range f.except(lost) {
			v := n.Coordination().View()
			require.Equal(t, before.RaftTerm, v.RaftTerm, n.Name)
			require.Equal(t, before.Members, v.Members, n.Name)
		}
		require.Less(t, lost.Coordination().View().Index, before.Index, "it received nothing")
		requireCode(t, other.command("add", model.AddRequest{Node: lost.ID}, nil), membership.ErrRemoved.Code)
	})
}

// Two voters die, one of them the leader. The new leader has never had contact with either, so each dead voter could block the removal of the other.
func TestTwoLostVotersCanBeRemoved(t *testing.T) {
	sample.Long(t)
	operate(t, 5, 1, func(t *testing.T, f *Fleet) {
		first := f.Leader()
		second := f.except(first)[0]
		first.Kill()
		second.Kill()
		requireCode(t, f.Leader().command("remove", removal(first, true), nil), "remove it too")
		require.NoError(t, f.Leader().command("remove", removal(second, true), nil))
		f.requireVoters(3)
	})
}

func TestMembershipChangeFailsIfItsPlanIsOutdated(t *testing.T) {
	sample.Long(t)
	operate(t, 5, 1, func(t *testing.T, f *Fleet) {
		// Two operators change the membership concurrently. The changes would be safe even together, but the
		// second must be refused because it was planned against the old membership.
		for _, name := range []string{"drain", "remove"} {
			config := f.Leader().Coordination().View().Config
			errs := make([]error, 2)
			var operators sync.WaitGroup
			for i := range errs {
				req := removal(f.Nodes[3+i], false)
				if name == "remove" {
					req = removal(f.Nodes[1+i], false)
				}
				req.ExpectedConfig = config
				operators.Go(func() { errs[i] = f.Nodes[3*i].command(name, req, nil) })
			}
			operators.Wait()
			if errs[0] != nil {
				errs[0], errs[1] = errs[1], errs[0]
			}
			require.NoError(t, errs[0])
			if name == "drain" {
				requireCode(t, errs[1], admin.ErrConflict.Code)
			} else { // The second removal may also be refused as unsafe, because one voter is already drained.
				requireCode(t, errs[1], admin.ErrConflict.Code, model.ErrUnsafe.Code)
			}
		}
		f.requireVoters(4)
	})
}

func TestDrainLastsThroughRestartsAndElections(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		drained := f.Leader()
		_, epoch := f.ActiveAbove(fsm.SchedulerLeader, 0, drained)
		var change model.Change
		require.NoError(t, drained.command("drain", model.MemberRequest{Node: drained.Name}, &change))
		require.Empty(t, drained.Roles())
		require.Empty(t, change.Verdict.Warnings)
		require.NotEqual(t, drained.Name, change.After.Leader)
		for _, owner := range change.After.Roles {
			require.Equal(t, change.After.Leader, owner.Node, owner.Role)
		}
		require.Greater(t, change.After.Roles[0].Epoch, epoch)
		requireCode(t, drained.command("drain", model.MemberRequest{Node: f.Leader().Name}, nil), model.ErrUnsafe.Code)
		requireCode(t, drained.command("transfer-leader", model.MemberRequest{Node: drained.Name}, nil),
			"it is draining")

		drained.Stop()
		require.NoError(t, drained.Start(daemon.Start{}))
		f.pass(2 * time.Second)
		require.False(t, drained.ready())
		term := f.Leader().Coordination().View().RaftTerm
		require.NoError(t, f.Leader().Coordination().(admin.Raft).TransferTo(t.Context(), drained.ID)) // Move the leadership, as an election might.
		f.Await("the drained node has handed over again", func() bool {
			return f.Leader() != drained && f.Leader().Coordination().View().RaftTerm >= term+2
		})

		require.NoError(t, drained.command("undrain", model.MemberRequest{Node: drained.Name}, nil))
		require.NoError(t, drained.command("transfer-leader", model.MemberRequest{Node: drained.Name}, nil))
		require.Equal(t, drained, f.Leader())
		f.Await("it is ready", drained.ready)
	})
}

func TestDrainedNodeNeverReportsReadyAfterARestart(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		drained := f.except(f.Leader())[0]
		drained.Stop()
		f.retryCommand("drain", model.MemberRequest{Node: drained.Name, Force: true}, nil)
		f.Isolate(drained)
		require.NoError(t, drained.Start(daemon.Start{}))
		for range 10 {
			require.False(t, drained.ready())
			f.pass(300 * time.Millisecond)
		}
		require.True(t, drained.Coordination().View().Initialised(), "it must have a view from its own disk")
		f.Heal()
		f.retryCommand("undrain", model.MemberRequest{Node: drained.Name}, nil)
		f.Await("it is ready", drained.ready)
	})
}

func TestObserverServesTheAPIWithoutARaftLog(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		observer := f.start(true)
		f.awaitMember(observer)
		require.False(t, f.Leader().Coordination().(admin.Raft).Suffrage().Contains(observer.ID))
		requireCode(t, observer.command("promote", model.PromoteRequest{Node: observer.Name}, nil), membership.ErrNotReady.Code)
		requireCode(t, observer.command("transfer-leader", model.MemberRequest{Node: observer.Name}, nil),
			"it has no vote")

		observer.Stop()
		f.Leader().Kill()
		require.NoError(t, observer.Start(daemon.Start{}))
		f.awaitMember(observer)
		require.Zero(t, observer.Coordination().(admin.Raft).LastIndex())
		f.StartAgent("agent-1", 2, (&starts{count: map[string]int{}}).executor(0))
		var doc runs.RunDocument
		observer.Call(http.MethodPost, "/v1/runs", run("observed", 2), &doc)
		f.awaitDone(observer, doc.ID, 2)
		require.False(t, observer.Coordination().View().Stale(time.Now()))

		require.NoError(t, observer.command("remove", removal(observer, false), nil))
		f.Await("it exits", func() bool { return observer.Ended() != "" })
	})
}

// A learner is offline while the only voter that it knows is replaced.
func TestTrustCommandLetsALearnerFollowAnUnknownLeader(t *testing.T) {
	sample.Long(t)
	operate(t, 1, 1, func(t *testing.T, f *Fleet) {
		founder, sleeper := f.Nodes[0], f.start(false)
		f.awaitMember(sleeper)
		sleeper.Stop()
		successor := f.start(false)
		f.retryCommand("promote", model.PromoteRequest{Node: successor.Name}, nil)
		require.NoError(t, successor.command("remove", removal(founder, false), nil))
		founder.Stop()

		require.NoError(t, sleeper.Start(daemon.Start{}))
		f.pass(10 * time.Second)
		_, knows := sleeper.Coordination().View().Member(successor.ID)
		require.False(t, knows)
		require.NoError(t, sleeper.command("trust", model.TrustRequest{Node: successor.ID}, nil))
		f.awaitMember(sleeper)
		require.True(t, sleeper.Coordination().View().Tombstoned(founder.ID))
	})
}

func TestDrainWaitsForRequestsInFlight(t *testing.T) {
	sample.Long(t)
	operate(t, 3, 1, func(t *testing.T, f *Fleet) {
		busy := f.except(f.Leader())[0]
		body, upload := io.Pipe()
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://localhost/v1/runs", body)
		require.NoError(t, err)
		req.Header.Set("Content-Type", "application/json")
		status := make(chan int, 1)
		go func() {
			defer close(status)
			if resp, err := busy.api.Load().client().Do(req); err == nil {
				status <- resp.StatusCode
				resp.Body.Close()
			}
		}()
		_, err = upload.Write([]byte(" "))
		require.NoError(t, err)
		var slow, finished model.Change
		require.NoError(t, f.Leader().command("drain", model.MemberRequest{Node: busy.Name}, &slow))
		require.Len(t, slow.Verdict.Warnings, 1)
		require.Contains(t, slow.Verdict.Warnings[0], "still in flight")

		time.AfterFunc(2*time.Second, func() { upload.CloseWithError(json.NewEncoder(upload).Encode(run("slow", 1))) })
		require.NoError(t, busy.command("drain", model.MemberRequest{Node: busy.Name}, &finished))
		require.Empty(t, finished.Verdict.Warnings)
		require.GreaterOrEqual(t, finished.TookMS, int64(1900))
		require.Less(t, <-status, http.StatusMultipleChoices)
	})
}
