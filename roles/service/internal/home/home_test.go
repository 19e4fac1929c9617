// This file tests each rule about the home host in isolation. The tests of package plan explore how the rules work together.

package home

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

var here, there = wire.Home{Number: 2, Host: "a", Here: true}, wire.Home{Number: 3, Host: "b"}

func TestHomeChangeRequiresAHigherSequenceNumber(t *testing.T) {
	stored := wire.Home{Number: 2, Host: "a", Here: true, Stored: true}
	restored := wire.Home{Number: 4, Host: "a", Here: true, Rollout: "R", Restored: true}
	for name, c := range map[string]struct {
		has, want     wire.Home
		ordered       *wire.Home
		cluster, swap string
		barred, holds bool
	}{
		"a first home":                          {ordered: &here, want: here},
		"a hand-over":                           {has: here, ordered: &there, want: there, barred: true},
		"an order from a restored database":     {has: there, ordered: &stored, want: there, barred: true},
		"a database from before the first home": {has: here, want: here, holds: true},
		"an empty disk":                         {ordered: &stored, barred: true},
		"a restore that went live":              {has: there, ordered: &restored, swap: "R", want: restored},
		"an empty disk right after a restore":   {ordered: &restored, barred: true},
		"another fleet":                         {has: there, ordered: &here, cluster: "new", want: here},
	} {
		h, o := Host{Record: Record{Home: c.has, Cluster: "old"}, Swap: c.swap}, wire.Order{Home: c.ordered, Live: wire.Decision{Number: 1}}
		require.Equal(t, c.barred, h.Follow(&o, c.cluster), name)
		require.Equal(t, c.barred, o.Live.Number == 0, name)
		require.Equal(t, c.want, h.Record.Home, name)
		require.Equal(t, c.holds, h.Record.Outdates(c.ordered), name)
	}
}

func TestPermitDecidesWhetherAHostMayRunAService(t *testing.T) {
	halted := func(a SwapAction) Permit { return Permit{StopCommands: true, Swap: a} }
	for name, c := range map[string]struct {
		host     Host
		activity Activity
		want     Permit
	}{
		"the home":                    {Host{Record: Record{Home: here}}, Activity{}, Permit{Runs: Service}},
		"a backup":                    {Host{Paused: true}, Activity{}, Permit{}},
		"a hand-over":                 {Host{Stop: Stop{Rollout: "A"}}, Activity{}, halted(SwapNothing)},
		"a revoked home":              {Host{Record: Record{Home: here}, Dismissed: true}, Activity{}, halted(SwapNothing)},
		"a revoked host without data": {Host{Dismissed: true}, Activity{}, Permit{Runs: Service}},
		"a damaged journal":           {Host{SwapUnknown: true}, Activity{Idle: true}, halted(SwapWait)},
		"a process is left":           {Host{}, Activity{Restore: "A"}, halted(SwapWait)},
		"no process is left":          {Host{}, Activity{Restore: "A", Idle: true}, halted(SwapBegin)},
		"the volumes are in place":    {Host{Swap: "A"}, Activity{Restore: "A"}, Permit{Runs: Candidate, Swap: SwapTry}},
		"the restore went live":       {Host{Swap: "A", Record: Record{Home: wire.Home{Rollout: "A"}}}, Activity{}, halted(SwapKeep)},
		"the outcome is unknown":      {Host{Swap: "A"}, Activity{Undecided: "A", Idle: true}, halted(SwapWait)},
		"the restore has failed":      {Host{Swap: "A"}, Activity{Idle: true}, halted(SwapUndo)},
		"another restore has come":    {Host{Swap: "A"}, Activity{Restore: "B", Idle: true}, halted(SwapUndo)},
	} {
		require.Equal(t, c.want, c.host.Permit(c.activity), name)
	}
}

func TestStoppedServiceStaysStoppedAfterADatabaseRestore(t *testing.T) {
	var h Host
	h.Follow(&wire.Order{Stamp: wire.Stamp{Generation: 1}, Home: &here, Handover: &wire.Handover{Rollout: "A", Step: wire.Stopped}}, "")
	h.Follow(&wire.Order{Stamp: wire.Stamp{Generation: 2}, Home: &here}, "")
	require.Contains(t, h.Permit(Activity{}).Refusal, "has lost how that ended")
	h.Follow(&wire.Order{Stamp: wire.Stamp{Generation: 2}, Home: &wire.Home{Number: 2000, Host: "a", Here: true}}, "")
	require.Equal(t, Permit{Runs: Service}, h.Permit(Activity{}))
}

func TestHostDistinguishesLostVolumesFromEmptiedOnes(t *testing.T) {
	filled, emptied, replaced, missing := Folder{Inode: 1, Filled: true}, Folder{Inode: 1}, Folder{Inode: 2}, Folder{}
	always := func(f Folder) func(string) Folder { return func(string) Folder { return f } }
	rows := []string{"rows"}
	for name, c := range map[string]struct {
		whileRunning []Folder
		atStart      Folder
		lost         bool
	}{
		"unchanged":                          {[]Folder{filled}, filled, false},
		"copied to a new disk":               {[]Folder{filled}, Folder{Inode: 2, Filled: true}, false},
		"never filled":                       {[]Folder{emptied}, missing, false},
		"a socket that the service removes":  {[]Folder{filled, emptied}, missing, false},
		"a spool, and a crash":               {[]Folder{filled, emptied, filled}, emptied, false},
		"a spool whose disk is not mounted":  {[]Folder{filled, emptied, filled}, replaced, true},
		"missing":                            {[]Folder{filled}, missing, true},
		"emptied while nothing ran":          {[]Folder{filled}, emptied, true},
		"unmounted under the running server": {[]Folder{filled, replaced}, replaced, true},
		"half copied back":                   {[]Folder{filled, missing}, filled, true},
	} {
		r := Record{Home: here}
		for _, f := range c.whileRunning {
			r = r.After(Survey{Look: always(f), Track: rows, Needed: rows, Used: true})
		}
		r = r.After(Survey{Look: always(c.atStart), Needed: rows})
		require.Equal(t, c.lost, strings.Contains(Host{Record: r}.Permit(Activity{}).Refusal, "of the volume rows"), name)
		require.Equal(t, c.lost, r.Recheck(always(replaced), rows, rows).Emptied, name)
		require.False(t, r.Recheck(always(filled), rows, rows).Emptied, name)
	}
	obsolete := Record{Home: here}.After(Survey{Look: always(filled), Track: rows}).After(Survey{Look: always(missing)})
	require.False(t, obsolete.Emptied, "the service no longer needs that volume")
	earlier := Record{Home: here}.Recheck(always(missing), nil, rows)
	require.True(t, earlier.Emptied, "a record of the last release names no volumes")
	require.False(t, earlier.Recheck(always(filled), rows, rows).Emptied)
}

func TestLatestHomeAssignmentWins(t *testing.T) {
	yes, no := func(string) bool { return true }, func(string) bool { return false }
	f := Fleet{Generation: 1, Selects: yes, Reports: map[string]wire.Report{}}
	first := Choice{}.AssignFirst("a", f)
	f.Reports["a"] = wire.Report{Number: 1, Home: new(first.For("a"))}
	require.Equal(t, wire.Home{Number: 1, Host: "a", Here: true, Stored: true}, first.Confirm(f, no, yes).For("a"))
	moved := first.Assign("b", f)
	require.Equal(t, Choice{Host: "b", Number: 1000, Generation: 1, Former: []string{"a"}}, moved)

	f.Reports["c"] = wire.Report{Home: &wire.Home{Number: 1005, Host: "c"}}
	require.Equal(t, moved, moved.Adopt(f), "no host knows better than a database that was not restored")
	f.Generation = 2
	adopted := moved.Adopt(f)
	require.Equal(t, Choice{Host: "c", Number: 1005, Generation: 1, Former: []string{"a", "b"}, Pending: true}, adopted)
	require.False(t, adopted.Confirm(f, yes, yes).Pending)

	f.Reports["b"] = wire.Report{Home: &wire.Home{Number: 1005, Host: "b"}}
	rival, _ := adopted.Rival(f)
	require.Equal(t, "b", rival)
	_, found := adopted.Assign("b", f).Rival(f)
	require.False(t, found, "a person's choice outranks both")
}

func TestPowerCutDoesNotMarkADeliberatelyEmptiedVolumeAsLost(t *testing.T) {
	cut, spool := time.Unix(1000, 0), []string{"spool"}
	for name, c := range map[string]struct {
		found Folder
		lost  bool
	}{
		"emptied before the cut":  {Folder{Inode: 1, Changed: cut.Add(-time.Second)}, false},
		"emptied afterwards":      {Folder{Inode: 1, Changed: cut.Add(time.Second)}, true},
		"its disk is not mounted": {Folder{Inode: 2, Changed: cut.Add(-time.Second)}, true},
		"missing":                 {Folder{}, true},
	} {
		r := Record{Home: here, Volumes: map[string]Volume{"spool": {Inode: 1, Filled: true}}}
		r = r.After(Survey{Look: func(string) Folder { return c.found }, Needed: spool, UsedUntil: cut})
		require.Equal(t, c.lost, r.Emptied, name)
	}
}
