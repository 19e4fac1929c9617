// This file tests undos that are interrupted, given up, or hit by a fault.

package services

import (
	"context"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// endOf names the moment at which the coordinator is about to store that a phase of an undo is over.
func endOf(phase model.UndoPhase) model.Phase { return model.Phase("after undo " + phase) }

// undoMoments has a moment before each phase's work, and one before the undo is stored as finished.
var undoMoments = []model.Phase{
	model.Fetch, endOf(model.UndoPreparing), endOf(model.UndoClosing), endOf(model.UndoStopping),
	endOf(model.UndoSwitching), endOf(model.UndoStarting),
}

// heldUndo is a command env undo whose coordinator is paused.
type heldUndo struct {
	command   *pipeline
	interrupt func() // presses Ctrl-C
	resume    func() // lets the coordinator go on
	wait      func() (code int, out string)
}

// holdUndo runs env undo until a moment has come.
func (s *shop) holdUndo(command *pipeline, moment model.Phase, flags ...string) heldUndo {
	held := &trap{phase: moment, resume: make(chan struct{})}
	s.trap.Store(held)
	ctx, interrupt := context.WithCancel(s.t.Context())
	s.t.Cleanup(interrupt)
	var code int
	var out string
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		code, out = command.try(ctx, undo(flags...)...)
	}()
	s.Await("the undo reaches "+string(moment), held.reached.Load)
	return heldUndo{
		command: command, interrupt: interrupt, resume: func() { close(held.resume) },
		wait: func() (int, string) { <-exited; return code, out },
	}
}

// lastUndo waits until the newest undo is over, and returns it.
func (s *shop) lastUndo() (plan model.UndoPlan) {
	s.Await("the undo is over", func() bool {
		var list model.UndoList
		s.via.Call(http.MethodGet, shopPath+"/undos", nil, &list)
		plan = list.Undos[0]
		isPending := func(d model.Discarded) bool { return d.Pending }
		return plan.Progress.Outcome != "" && !slices.ContainsFunc(plan.Discarded, isPending)
	})
	s.Await("the site answers", func() bool {
		status, _ := s.front()
		return status == http.StatusOK || plan.Progress.Outcome == model.UndoAbandoned
	})
	return plan
}

// requireUnchanged checks that a version serves on its own schema, and that no order is lost.
func (s *shop) requireUnchanged(version string) {
	s.t.Helper()
	require.Empty(s.t, s.lostBefore(time.Now()))
	s.requireBackAt(version, version)
}

func (s *shop) closings() int {
	return s.count(`SELECT count(*) FROM forge.notifications WHERE message->>'kind' = 'maintenance.began'`)
}

func TestUndoGoesOnWhenItsCommandIsKilledInAnyPhase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		for i, moment := range undoMoments {
			bad, _ := s.ship(harmful)
			held := s.holdUndo(&pipeline{w: w, admin: true}, moment)
			held.command.killed.Store(true)
			held.interrupt()
			s.admin.exits(1, model.ErrUndoing.Code, "env", "deploy", storefront, bad)
			held.resume()
			require.Equal(t, model.UndoFinished, s.lastUndo().Progress.Outcome)
			s.requireBackAt("sound1", bad)
			code, _ := held.wait()
			require.NotZero(t, code)

			s.admin.exits(0, "nothing was changed", undo()...)
			require.Equal(t, i+1, w.count(`SELECT count(*) FROM forge.rollouts WHERE restore IS NOT NULL`))
		}
	})
}

func TestUndoSurvivesTheLeadersDeathInAnyPhase(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShop()
		operator := w.withToken("operator", "--permission", "env.read:shop,env.deploy:shop,env.exec:shop")
		for _, moment := range undoMoments {
			bad, _ := s.ship(harmful)
			held := s.holdUndo(operator, moment)
			owner, epoch := w.ActiveAbove(role, 0, w.Nodes...)
			others := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *bubble.Node) bool { return n == owner })
			w.via = others[0]
			owner.Kill()
			held.resume()
			w.ActiveAbove(role, epoch, others...)
			code, out := held.wait()
			require.Zero(t, code, out)
			s.requireBackAt("sound1", bad)
			require.NoError(t, owner.Start(daemon.Start{}))
		}
	})
}

func TestCoordinatorThatWakesUpCannotGoOnWithAnUndo(t *testing.T) {
	sample.Long(t)
	inWorld(t, 3, func(t *testing.T, w *world) {
		s := w.openShop()
		operator := w.withToken("operator", "--permission", "env.read:shop,env.deploy:shop,env.exec:shop")
		bad, _ := s.ship(harmful)
		held := s.holdUndo(operator, endOf(model.UndoPreparing))
		held.command.killed.Store(true)
		owner, epoch := w.ActiveAbove(role, 0, w.Nodes...)
		others := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *bubble.Node) bool { return n == owner })
		w.via = others[0]
		w.Isolate(owner)

		t.Log("its successor is paused at the same step, so the record is still the one that it has read")
		successor := &trap{phase: endOf(model.UndoPreparing), resume: make(chan struct{})}
		w.trap.Store(successor)
		w.ActiveAbove(role, epoch, others...)
		w.Await("the successor has decided", successor.reached.Load)
		held.resume()
		<-time.After(5 * time.Second)
		require.Zero(t, s.closings())

		close(successor.resume)
		require.Equal(t, model.UndoFinished, s.lastUndo().Progress.Outcome)
		s.requireBackAt("sound1", bad)
		require.Equal(t, 1, s.closings())
		held.interrupt()
		held.wait()
		w.Heal()
		if owner.Ended() != "" { // It exits by itself if its role does not stop in time.
			owner.Kill()
			require.NoError(t, owner.Start(daemon.Start{}))
		}
	})
}

func TestUndoEndsOrChangesNothingWhenAKeeperIsKilledInAnyPhase(t *testing.T) {
	sample.Long(t)
	for name, victim := range map[string]func(*shop) *hosttest.Host{
		"database":    func(s *shop) *hosttest.Host { return s.database },
		"application": func(s *shop) *hosttest.Host { return s.web },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, func(t *testing.T, w *world) {
				s := w.openDrilledShop()
				for _, moment := range undoMoments {
					bad, _ := s.ship(harmful)
					held := s.holdUndo(&pipeline{w: w, admin: true}, moment)
					held.resume()
					<-time.After(300 * time.Millisecond) // The keeper dies while it does the next phase's work.
					victim(s).KillKeeper()
					<-time.After(3 * time.Second)
					victim(s).StartKeeper()
					code, out := held.wait()
					if s.lastUndo(); code != 0 {
						require.Contains(t, out, "nothing was changed")
						s.requireUnchanged(bad)
						s.admin.exits(0, undone+bad, undo()...)
					}
					s.requireBackAt("sound1", bad)
				}
			})
		})
	}
}

func TestUndoKeepsWhatItHasPreparedWhileTheFleetsDatabaseIsAway(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openDrilledShop()
		for _, moment := range undoMoments[:4] {
			bad, _ := s.ship(harmful)
			held := s.holdUndo(&pipeline{w: w, admin: true}, moment)
			admit := w.refuseDatabase()
			held.resume()
			<-time.After(failoverTime)
			admit()
			code, out := held.wait()
			require.Zero(t, code, out)
			s.requireBackAt("sound1", bad)
		}
	})
}

func TestUndoIsGivenUpUntilTheSwitch(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		for _, moment := range undoMoments[:4] {
			held := s.holdUndo(&pipeline{w: w, admin: true}, moment)
			held.interrupt()
			<-time.After(time.Second)
			held.resume()
			_, out := held.wait()
			require.Contains(t, out, "the undo is given up, and nothing was changed")
			require.Equal(t, model.UndoCancelled, s.lastUndo().Progress.Outcome)
			s.requireUnchanged(bad)
		}

		t.Log("a colleague cancels it, and the version does not count as undone")
		held := s.holdUndo(&pipeline{w: w, admin: true}, endOf(model.UndoStopping))
		time.AfterFunc(time.Second, held.resume)
		s.admin.exits(0, "no data was changed", undo("--cancel")...)
		code, out := held.wait()
		require.Equal(t, 1, code)
		require.Contains(t, out, "has given the undo up")
		s.requireUnchanged(bad)
		s.admin.exits(0, "live", "env", "restart", storefront, "--wait")
	})
}

func TestUndoThatIsGivenUpAfterTheSwitchSaysWhatItHasDiscarded(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		held := s.holdUndo(&pipeline{w: w, admin: true}, endOf(model.UndoSwitching))
		held.interrupt()
		_, out := held.wait()
		require.Contains(t, out, "the switch has begun, and discards every write to "+production)

		time.AfterFunc(time.Second, held.resume)
		out = s.admin.exits(0, "the writes to "+production+" since", undo("--cancel")...)
		require.Regexp(t, savedSnapshot, out)
		require.Len(t, s.lastUndo().Losses(), 1)
		s.admin.exits(0, savedSnapshot.FindStringSubmatch(out)[1], undo("--cancel")...)
		for _, advice := range advisedCommands(out) {
			s.admin.exits(0, storefront, advice...)
		}
		s.requireBackAt("sound1", bad)
	})
}

func TestUndoThatCannotSucceedNeverClosesTheSite(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openDrilledShop()
		s.admin.piped = "value"
		s.admin.exits(0, "MAIL_KEY", "secret", "set", "MAIL_KEY", "--env", storefront)
		s.admin.exits(0, passed, s.job("mailing", serviceFile(sound, "mailing")+"secrets: [MAIL_KEY]")...)
		bad, _ := s.ship(harmful)
		refuses := func(why string) {
			t.Helper()
			require.Contains(t, s.admin.exits(1, "nothing was changed", undo()...), why)
			require.Zero(t, s.closings())
			require.Empty(t, s.status().Undoing)
			s.requireUnchanged(bad)
		}

		s.database.FillDisk(true)
		refuses("disk")
		s.database.FillDisk(false)

		s.admin.exits(0, "MAIL_KEY", "secret", "remove", "MAIL_KEY", "--env", storefront)
		refuses("MAIL_KEY")
		s.admin.exits(0, "MAIL_KEY", "secret", "set", "MAIL_KEY", "--env", storefront)

		s.admin.exits(0, undone+bad, undo()...)
		s.requireBackAt("mailing", bad)
	})
}

func TestUndoWhoseLateLoadFailsReopensTheSite(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShopOn(strings.Replace(dumping, "load: [true,", "load: [false, coupons,", 1))
		bad, _ := s.ship(harmful)
		require.Contains(t, s.admin.exits(1, "nothing was changed", undo()...), "coupons")
		require.Equal(t, model.UndoFailed, s.lastUndo().Progress.Outcome)
		require.Equal(t, 1, s.closings())
		s.requireUnchanged(bad)
	})
}

// openDrilledShop opens the shop on a database that takes 20 s to load, and whose load has passed a drill.
func (w *world) openDrilledShop() *shop {
	s := w.openShopOn(strings.Replace(drilled, "'copy=dumps:rows', take=2s", "'copy=dumps:rows', take=20s", 1))
	s.backUpDatabase()
	s.admin.exits(0, "has passed", "env", "backup", production, "--drill")
	return s
}

func (s *shop) closedFor() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer clear(s.statuses)
	return time.Duration(s.statuses[http.StatusServiceUnavailable]) * time.Second
}

func TestUndoLoadsTheDumpWhileTheSiteServes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openDrilledShop()
		bad, _ := s.ship(harmful)
		s.admin.exits(0, "closes only for the switch", undo()...)
		s.requireBackAt("sound1", bad)
		require.Less(t, s.closedFor(), 15*time.Second)

		t.Log("on request it closes the site at once")
		bad, _ = s.ship(harmful)
		s.admin.exits(0, undone+bad, undo("--close-first")...)
		s.requireBackAt("sound1", bad)
		require.Greater(t, s.closedFor(), 20*time.Second)

		t.Log("a load that no drill has proved may need the network")
		s.try(strings.Replace(drilled, "'copy=dumps:rows'", "'copy=dumps:rows', new", 1), model.Live)
		bad, _ = s.ship(harmful)
		s.admin.exits(0, "is closed while "+production+" loads its dump", undo()...)
		s.requireBackAt("sound1", bad)
	})
}

func TestDiscardedDataIsNeverOfferedAndRaisesNoAlarm(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		require.NoError(t, os.WriteFile(s.row("table"), make([]byte, 2<<20), 0o600))
		bad, _ := s.ship(harmful)
		require.NoError(t, os.WriteFile(s.row("copies"), make([]byte, 8<<20), 0o600))
		s.backUpDatabase()
		out := s.admin.exits(0, "to delete it there", undo()...)
		discarded := savedSnapshot.FindStringSubmatch(out)[1]
		require.Regexp(t, discarded+`.*discarded`, s.admin.exits(0, "", "env", "backup", production, "--list"))
		require.NotEqual(t, discarded, w.environment().Data.Backup.Last.ID)
		out = s.admin.exits(0, "live", "env", "restore", production, "--yes", "--skip-backup")
		require.NotContains(t, out, discarded)
		s.requireBackAt("sound1", bad)
		s.ship(sound)
	})
}

// The record of an undo that 0.11.0 has begun has no phase.
func TestUndoWithoutAPhaseCanBeCancelledOrFinished(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		begin := func(progress model.UndoProgress) {
			var plan model.UndoPlan
			w.via.Call(http.MethodGet, shopPath+"/undo", nil, &plan)
			plan.Progress = &progress
			text, err := json.Marshal(plan)
			require.NoError(t, err)
			w.exec(`UPDATE forge.environments SET undo = $j$` + string(text) + `$j$::jsonb || '{"generation": 1}'
				WHERE name = '` + storefront + `'`)
			<-time.After(20 * time.Second)
			w.finds(model.ErrUndoing.Code)
		}
		begin(model.UndoProgress{ID: "01FIRST", By: "socket"})
		s.admin.exits(0, "", "env", "undo", storefront, "--cancel")
		require.Zero(t, w.finding(model.ErrUndoing.Code))

		begin(model.UndoProgress{ID: "01SECOND", By: "socket", Closed: true})
		s.admin.exits(0, "continuing the undo", undo()...)
		s.lastUndo()
		s.requireBackAt("sound1", bad)
	})
}

func TestAbandonedUndoOfDataThatFitsNoVersionAdvisesToGoFurther(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		broken, _ := s.ship(breaksOff)
		s.ship(harmful)
		held := s.holdUndo(&pipeline{w: w, admin: true}, endOf(model.UndoSwitching))
		time.AfterFunc(time.Second, held.resume)
		s.admin.exits(0, "the site is closed", undo("--cancel")...)
		held.wait()

		advice := advisedCommands(s.admin.exits(1, broken, undo()...))
		require.Len(t, advice, 1)
		for _, next := range advisedCommands(s.admin.exits(0, undone+broken, append(advice[0], "--yes")...)) {
			s.admin.exits(0, storefront, next...)
		}
		s.requireBackAt("sound1", broken)
	})
}
