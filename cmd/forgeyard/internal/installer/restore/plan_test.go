// This file tests when a restore may begin and continue.

package restore

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// fleet is a stopped fleet with the empty machine a, the surviving daemon b, and the deploy host h.
type fleet struct {
	plan.Facts
	a, b, h *plan.Machine
}

func newFleet() *fleet {
	survivor := func(host string, roles ...setup.Role) plan.Machine {
		state := machine.State{Image: "old", Owner: host, Files: setup.Digests{}, Units: map[setup.Unit]machine.Process{}}
		return plan.Machine{Host: host, Owner: host, Roles: roles, Issued: roles, State: state}
	}
	all := []plan.Machine{survivor("a", setup.Daemon, setup.TrustedAgent), survivor("b", setup.Daemon), survivor("h", setup.DeployHost)}
	all[0].State = machine.State{}
	return &fleet{plan.Facts{Machines: all, Daemons: all[:2]}, &all[0], &all[1], &all[2]}
}

func cutOff(m *plan.Machine) { m.State, m.Unreachable = machine.State{}, "no route" }

func TestRestoreAndDrillPlansRefuseUnsafeStates(t *testing.T) {
	for name, c := range map[string]struct {
		change         func(*fleet, *facts)
		restore, drill string // the expected errors from planning a restore and a drill
	}{
		"a lost fleet":            {func(*fleet, *facts) {}, "<nil>", "<nil>"},
		"a daemon answers":        {func(_ *fleet, r *facts) { r.Answering, r.Database.Tables = []string{"old"}, 1 }, "is alive", "<nil>"},
		"a daemon runs":           {func(f *fleet, _ *facts) { f.b.State.Units[setup.DaemonUnit] = machine.Process{} }, "is alive", "<nil>"},
		"a silent daemon":         {func(f *fleet, _ *facts) { cutOff(f.b) }, "no route", "<nil>"},
		"a silent host":           {func(f *fleet, _ *facts) { cutOff(f.h) }, "<nil>", "<nil>"},
		"a silent successor":      {func(f *fleet, r *facts) { cutOff(f.h); r.Replaced = map[string]string{"old": "h"} }, "no route", "no route"},
		"another platform":        {func(_ *fleet, r *facts) { r.Platform = "linux/arm64" }, "cannot run", "cannot run"},
		"a database with data":    {func(_ *fleet, r *facts) { r.Database.Tables = 1 }, "not empty", "not empty"},
		"another role's database": {func(_ *fleet, r *facts) { r.Database.Foreign = true }, "another PostgreSQL role", "another PostgreSQL role"},
		"an old server":           {func(_ *fleet, r *facts) { r.NoDatabase = errors.New("too old") }, "too old", "too old"},
	} {
		f := newFleet()
		found := facts{Facts: f.Facts}
		c.change(f, &found)
		decided, err := decide(found)
		require.Contains(t, fmt.Sprint(err), c.restore, name)
		if err == nil {
			require.Equal(t, map[string][]setup.Role{"a": f.a.Roles, "b": {setup.Daemon}}, decided.Retire, name)
		}
		found.Drill = true
		_, err = decide(found)
		require.Contains(t, fmt.Sprint(err), c.drill, name)
	}
	require.ErrorContains(t, checkReplacements([]string{"a", "b"}, map[string]string{"a": "b"}), "a new name")
}

func TestRepeatedRestoreRefusesTheOldFleetAndAnotherDatabase(t *testing.T) {
	f := newFleet()
	f.b.State.Units[setup.DaemonUnit] = machine.Process{}
	f.b.State.Files[plan.NodeKeyPath] = "of the lost fleet"
	_, err := oldNodes(f.Facts, nil)
	require.ErrorContains(t, err, "on b is running")
	clear(f.b.State.Units)
	old, err := oldNodes(f.Facts, nil)
	require.NoError(t, err)
	require.Equal(t, []string{"b"}, old)

	first := setup.Target{Name: "first", Tables: 1}
	p := setup.Progress{Phase: setup.Confirmed, Database: first.String()}
	require.NoError(t, checkDatabaseAgain(p, first, ""))
	require.NoError(t, checkDatabaseAgain(p, setup.Target{}, ""))
	require.ErrorContains(t, checkDatabaseAgain(p, setup.Target{Tables: 1}, ""), "not empty")
	p.Reach(setup.DataLoaded)
	require.ErrorContains(t, checkDatabaseAgain(p, setup.Target{}, ""), "already loaded")
}

func TestRestoreDoesNotContinueIfTheRepositoryCannotTell(t *testing.T) {
	a := attempt{SameFleet: true, NoLater: errors.New("the bucket does not answer"), Options: Options{StartOver: true}}
	a.Progress.Snapshot.ID = "0123abcd"
	_, startsOver := a.startsOver()
	require.False(t, startsOver)
	_, err := mayContinue(a)
	require.ErrorIs(t, err, errRestore)
	a.Options.Snapshot = "0123"
	_, err = mayContinue(a)
	require.NoError(t, err)
}

func TestStartingOverSparesWhatTheRestoreHasNotMade(t *testing.T) {
	first := setup.Target{Name: "shop", Tables: 1}
	for want, change := range map[string]func(*fleet, *leftovers){
		"stop [] uninstall [h] rename shop": func(*fleet, *leftovers) {},
		"stop [b]":                          func(f *fleet, _ *leftovers) { f.b.State.Units[setup.DaemonUnit] = machine.Process{} },
		"uninstall []":                      func(_ *fleet, l *leftovers) { l.HadFiles = []string{"h"} },
		"surviving files": func(_ *fleet, l *leftovers) {
			l.HadFiles, l.Written = []string{"h"}, map[string][]string{"h": {"db/live"}}
		},
		"has not installed":         func(f *fleet, _ *leftovers) { f.h.State.Standby = true },
		"no route":                  func(f *fleet, _ *leftovers) { cutOff(f.h) },
		"is alive":                  func(_ *fleet, l *leftovers) { l.Answering = []string{"old"} },
		"is not empty":              func(_ *fleet, l *leftovers) { l.Database.Name = "another" },
		"data of the first attempt": func(_ *fleet, l *leftovers) { l.Options.Database.Admin = "" },
	} {
		f := newFleet()
		l := leftovers{Facts: f.Facts, Database: first}
		l.Progress, l.Options.Database.Admin = setup.Progress{Empty: []string{"a", "h"}, Database: first.String()}, "postgres://db"
		change(f, &l)
		if p, err := abandon(l); err != nil {
			require.ErrorContains(t, err, want)
		} else {
			require.Contains(t, fmt.Sprint("stop ", p.Stop, " uninstall ", p.Uninstall, " rename ", p.Rename), want)
		}
	}
}
