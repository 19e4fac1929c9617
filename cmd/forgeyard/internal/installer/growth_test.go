// This file interrupts a growth and a replacement at each of their steps, and repeats or cancels them.

package installer_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/apply"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// stride is the distance between the steps that a test interrupts. make e2e interrupts each.
func stride() int { return sample.Count(7, 1) }

// atEveryStep runs a test once for each step of a command, and once more. Its function interrupt runs the command,
// stops it ahead of that step, and reports whether the command had so many steps.
func atEveryStep(t *testing.T, test func(g *growing, interrupt func(func(context.Context) error) bool)) {
	for n, finished := 1, false; !finished; n += stride() {
		finished = true
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				test(newGrowing(t), func(command func(context.Context) error) bool {
					ctx, cancel := context.WithCancel(t.Context())
					defer cancel()
					steps := 0
					err := command(operation.WithTrace(ctx, func(s operation.Step) {
						if steps++; steps == n {
							t.Log("interrupted before", s)
							cancel()
						}
					}))
					if finished = steps < n; finished {
						require.NoError(t, err)
					} else {
						require.ErrorIs(t, err, context.Canceled)
					}
					return !finished
				})
			})
		})
	}
}

func TestGrowthFinishesAfterAnInterruptionAtAnyStep(t *testing.T) {
	sample.Long(t)
	atEveryStep(t, func(g *growing, interrupt func(func(context.Context) error) bool) {
		interrupt(g.grow)
		require.NoError(g.t, g.grow(g.t.Context()))
		g.requireGrown("a", "b", "c")
	})
}

// A step has several effects, and the answer to any of them may be lost.
func TestGrowthFinishesAfterAnyAnswerIsLost(t *testing.T) {
	sample.Long(t)
	for n, finished := 1, false; !finished; n += stride() {
		synctest.Test(t, func(t *testing.T) {
			g := newGrowing(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			g.changes, g.interruptAt, g.interrupt = nil, n, cancel
			_ = g.grow(ctx)
			finished, g.interruptAt = ctx.Err() == nil, 0
			require.NoError(t, g.grow(t.Context()), "after %v", g.changes)
			g.requireGrown("a", "b", "c")
		})
	}
}

func contentOf(t *testing.T, dir string) map[string]string {
	files := map[string]string{}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		content, _ := fs.ReadFile(os.DirFS(dir), name)
		files[name] = setup.Digest(content)
		return err
	}))
	return files
}

func TestGrowthThatIsGivenUpBeforeItsSwitchLeavesTheServerAsItWas(t *testing.T) {
	sample.Long(t)
	cancelled := 0
	atEveryStep(t, func(g *growing, interrupt func(func(context.Context) error) bool) {
		before := contentOf(g.t, g.dir)
		interrupt(g.grow)
		progress, err := setup.Fleet{Dir: g.dir}.Growth()
		require.NoError(g.t, err)
		err = g.command().Cancel(g.t.Context())
		if progress.Machines == nil || progress.Copied {
			require.ErrorContains(g.t, err, "FY-FLEET-016")
			return
		}
		require.NoError(g.t, err)
		cancelled++
		require.Equal(g.t, before, contentOf(g.t, g.dir))
		g.requireCurrent(g.dir)
		for _, n := range g.nodes {
			require.False(g.t, n.hasEtcd || n.isRunning)
		}
	})
	require.Greater(t, cancelled, 10/stride())
}

func TestFailedCopyStartsTheDaemonWithItsOldData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		g.copyErr = errors.New("no space left on device")
		require.ErrorIs(t, g.grow(t.Context()), g.copyErr)
		require.Contains(t, g.changes, "park a")
		g.requireCurrent(g.dir)
		require.True(t, g.open(g.dir).Fleet.Folder.UsesLocalPostgres())

		other := growthOptions
		other.Machines = []string{"b", "d"}
		_, err := g.command().Plan(t.Context(), other)
		require.ErrorContains(t, err, "unfinished growth")

		g.copyErr = nil
		require.NoError(t, g.grow(t.Context()))
		g.requireGrown("a", "b", "c")
	})
}

func TestOlderCopyOfTheFolderCannotGiveUpAFinishedGrowth(t *testing.T) {
	sample.Long(t)
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		g.copyErr = errors.New("no space left on device")
		require.ErrorIs(t, g.grow(t.Context()), g.copyErr)
		current, older := g.dir, copyOf(t, g.dir)
		g.copyErr = nil
		require.NoError(t, g.grow(t.Context()))

		g.dir = older
		stale := g.command()
		stale.Fleet.UseThisFolder = true
		require.ErrorContains(t, stale.Cancel(t.Context()), "may have finished the growth")
		g.dir = current
		g.requireGrown("a", "b", "c")
	})
}

func TestNoOtherCommandUsesAFolderInTheMiddleOfItsSwitch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		require.Error(t, g.grow(operation.WithTrace(ctx, func(s operation.Step) {
			if s.Name == "take-over" {
				cancel()
			}
		})))
		_, err := setup.Open(g.dir)
		require.Contains(t, installer.WithHint(err), "forgeyard fleet grow b c")
	})
}

func (g *growing) loseMachine(host string) {
	delete(g.machines, host)
	delete(g.nodes, host)
}

func TestReplacementFinishesAfterAnInterruptionAtAnyStep(t *testing.T) {
	sample.Long(t)
	for successor, address := range map[string]string{"a": "10.0.0.1", "d": "10.0.0.4"} {
		t.Run(successor, func(t *testing.T) {
			atEveryStep(t, func(g *growing, interrupt func(func(context.Context) error) bool) {
				require.NoError(g.t, g.grow(g.t.Context()))
				g.loseMachine("a")
				g.rent(successor, address)
				replace := func(ctx context.Context) error { return g.replace(ctx, "a", successor) }
				if interrupt(replace) {
					require.NoError(g.t, replace(g.t.Context()))
				}
				g.requireGrown(successor, "b", "c")
				require.Len(g.t, g.revoked, 2)
			})
		})
	}
}

func TestReplacementIsRefusedWhileItCouldSplitTheFleet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		g.rent("d", "10.0.0.4")
		g.changes = nil
		refuses := func(lost, successor, want string) {
			t.Helper()
			err := g.replace(t.Context(), lost, successor)
			require.ErrorContains(t, err, "FY-FLEET-017")
			require.ErrorContains(t, err, want)
			require.Empty(t, g.changes)
		}
		refuses("a", "d", "still answers")
		refuses("typo", "d", "no machine")
		g.loseMachine("a")
		refuses("a", "b", "a machine of the fleet already")
		g.nodes["b"].hasEtcd = false
		refuses("a", "d", "no primary")
		clear(g.machines["b"].Units)
		clear(g.machines["c"].Units)
		refuses("a", "d", "no quorum")
	})
}

func TestFleetThatHasGrownWithLocalAddressesGetsPrivateOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		for _, host := range []string{"a", "b", "c"} {
			edit(t, g.dir, "fleet.yaml", host+": patroni", host+": local")
		}
		require.NoError(t, g.apply(t.Context(), g.dir))
		require.NoError(t, new(g.command()).CompleteAddresses(t.Context()))
		g.requireGrown("a", "b", "c")
	})
}

func TestOlderCopyOfTheFolderCannotTakeASettingOfPostgreSQLBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		older := copyOf(t, g.dir)
		update := func() error { return new(g.command()).UpdatePatroni(t.Context()) }
		edit(t, g.dir, "postgres/patroni.yaml", "settings: {}", "settings: {work_mem: 8MB}")
		require.NoError(t, update())
		g.dir = older
		require.ErrorContains(t, update(), "FY-FLEET-007")
	})
}

// Doctor and other commands advise removing a lost machine, and adding its successor.
func TestMachineThatWasRemovedByHandGetsItsStandbyBack(t *testing.T) {
	for name, restore := range map[string]func(*growing) error{
		"replace": func(g *growing) error { return g.replace(g.t.Context(), "c", "c") },
		"grow":    func(g *growing) error { return g.grow(g.t.Context()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGrowing(t)
				require.NoError(t, g.grow(t.Context()))
				g.loseMachine("c")
				remove := apply.Command{Fleet: g.command().Fleet, Database: g}
				require.NoError(t, remove.Remove(t.Context(), "c", true))
				g.rent("c", "10.0.0.3")
				require.NoError(t, restore(g))
				g.requireGrown("a", "b", "c")
			})
		})
	}
}

func TestReplacementRestoresTheVolumesOfAMachineThatWasRemovedByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		g.loseMachine("c")
		require.NoError(t, apply.Command{Fleet: g.command().Fleet, Database: g}.Remove(t.Context(), "c", true))
		g.rent("c", "10.0.0.3")
		g.environments = []service.Environment{{
			Name: "blog/live", Data: &service.Data{Home: "c"}, Live: &service.Rollout{Action: service.Deploy},
			Settings: service.Settings{Backup: &service.Backup{}},
		}}
		plan, err := g.command().PlanReplacement(t.Context(), "c", "c")
		require.NoError(t, err)
		require.Len(t, plan.Data, 1)
		require.Contains(t, plan.Data[0], "blog/live is restored")
	})
}

func TestGrowthLeavesAHostThatItDoesNotNameWithoutLabels(t *testing.T) {
	sample.Long(t)
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		g.labels["retired"] = nil
		require.NoError(t, g.grow(t.Context()))
		g.requireGrown("a", "b", "c")
		require.Empty(t, g.labels["retired"])
	})
}

// replaceUntil interrupts a replacement ahead of one of its steps.
func (g *growing) replaceUntil(step operation.Name, lost, successor string) {
	ctx, cancel := context.WithCancel(g.t.Context())
	defer cancel()
	err := g.replace(operation.WithTrace(ctx, func(s operation.Step) {
		if s.Name == step {
			cancel()
		}
	}), lost, successor)
	require.ErrorIs(g.t, err, context.Canceled)
}

func TestReplacementThatHasRemovedNothingBindsNobody(t *testing.T) {
	sample.Long(t)
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		machine, node := g.machines["a"], g.nodes["a"]
		g.loseMachine("a")
		g.rent("d", "10.0.0.4")
		g.replaceUntil("remove-machine", "a", "d")

		g.machines["a"], g.nodes["a"] = machine, node
		g.loseMachine("b")
		require.NoError(t, g.replace(t.Context(), "b", "d"))
		g.requireGrown("a", "d", "c")
	})
}

func TestAnotherSuccessorMayTakeTheFirstOnesPlace(t *testing.T) {
	sample.Long(t)
	for step, lost := range map[operation.Name]string{"add-standby": "a", "add-machine": "a", "label": "d"} {
		t.Run(string(step), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGrowing(t)
				require.NoError(t, g.grow(t.Context()))
				g.loseMachine("a")
				g.rent("d", "10.0.0.4")
				g.replaceUntil(step, "a", "d")
				require.ErrorContains(t, g.replace(t.Context(), "b", "b"), "is unfinished")

				g.loseMachine("d")
				g.rent("e", "10.0.0.5")
				require.ErrorContains(t, g.replace(t.Context(), lost, "c"), "a machine of the fleet already")
				require.NoError(t, g.replace(t.Context(), lost, "e"))
				g.requireGrown("e", "b", "c")
			})
		})
	}
}

func TestLateReplacementKeepsTheEditsOfTheFleetsFile(t *testing.T) {
	sample.Long(t)
	synctest.Test(t, func(t *testing.T) {
		g := newGrowing(t)
		require.NoError(t, g.grow(t.Context()))
		g.loseMachine("a")
		g.rent("a", "10.0.0.1")
		g.replaceUntil("add-standby", "a", "a")
		edit(t, g.dir, "fleet.yaml", "10.0.0.21", "10.0.0.22")
		require.NoError(t, g.replace(t.Context(), "a", "a"))
		folder := g.open(g.dir).Fleet.Folder
		require.Equal(t, []string{"10.0.0.22"}, folder.Balancers())
		require.ElementsMatch(t, []string{"a", "b", "c"}, folder.Hosts)
		require.Equal(t, []string{"env=production"}, g.labels["a"])
	})
}
