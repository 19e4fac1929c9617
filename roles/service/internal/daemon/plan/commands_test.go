// This file tests the task planner's decisions: which starts are due, which host gets them, and how they end.

package plan

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const hourly = "0 * * * *"

// newTaskPlanner returns a planner whose live revision has the hourly task "report", which is next due at the given time.
func newTaskPlanner(due time.Time) *planner {
	p := newTestPlanner()
	p.Live.Revision.Service.Tasks = map[string]model.Task{"report": {Cron: hourly, Timeout: model.Duration(time.Minute)}}
	p.Served = p.Live
	p.Schedules = []record.Schedule{{Task: "report", Cron: hourly, NextAt: &due, Generation: testGeneration}}
	return p
}

func (p *planner) addStart(state model.CommandState) *record.Command {
	c := model.Command{ID: "start", Task: "report", State: state, RequestedAt: noon}
	if state == model.CommandRunning {
		c.Host, c.LeaseUntil = "web1", new(noon.Add(time.Minute))
	}
	p.Commands = append(p.Commands, record.Command{Command: c})
	return &p.Commands[len(p.Commands)-1]
}

func TestDueTaskIsStartedOrRecordedAsMissed(t *testing.T) {
	const starts, outage = "waiting: ", "missed: the fleet had no coordinator or no database when it was due"
	for name, c := range map[string]struct {
		due    time.Time
		change func(*planner)
		want   []string
	}{
		"not due yet":           {due: noon.Add(time.Hour)},
		"due now":               {due: noon, want: []string{starts}},
		"ten minutes late":      {noon, func(p *planner) { p.snapshot.Now = noon.Add(taskPatience) }, []string{starts}},
		"later than that":       {noon, func(p *planner) { p.snapshot.Now = noon.Add(taskPatience + time.Second) }, []string{outage}},
		"after a long outage":   {due: noon.Add(-2 * time.Hour), want: []string{outage, outage, starts}},
		"the last start runs":   {noon, func(p *planner) { p.addStart(model.CommandRunning) }, []string{"missed: its previous run was still in progress on web1"}},
		"the last start waits":  {noon, func(p *planner) { p.addStart(model.CommandWaiting) }, []string{"missed: its previous run was still waiting for a host"}},
		"a restored database":   {noon, func(p *planner) { p.term.Generation++ }, []string{"missed: " + mayHaveRun}},
		"a task that is new":    {noon, func(p *planner) { p.Schedules = nil }, nil},
		"a service that is off": {noon, func(p *planner) { p.Live.Action = model.Stop }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTaskPlanner(c.due)
			if c.change != nil {
				c.change(p)
			}
			changes := p.CommandChanges()
			var added []string
			for _, start := range changes.Added {
				added = append(added, string(start.State)+": "+start.Reason)
			}
			require.Equal(t, c.want, added)
			if added != nil {
				require.WithinDuration(t, noon.Add(time.Hour), *changes.Schedules[0].NextAt, 0)
			}
		})
	}
}

func TestTaskAssignmentAdaptsToHostChanges(t *testing.T) {
	type change = func(*planner, *record.Command)
	unchanged := func(*planner, *record.Command) {}
	after := func(d time.Duration) change {
		return func(p *planner, _ *record.Command) { p.snapshot.Now = noon.Add(d) }
	}
	offered := func(ago time.Duration) change {
		return func(_ *planner, c *record.Command) { c.Host, c.OfferedAt = "web3", new(noon.Add(-ago)) }
	}
	reported := func(state model.CommandState) change {
		return func(p *planner, _ *record.Command) {
			p.changeReport("web1", func(r *wire.Report) { r.Commands = []wire.CommandReport{{ID: "start", State: state}} })
		}
	}
	const waiting, running = model.CommandWaiting, model.CommandRunning
	for name, c := range map[string]struct {
		from   model.CommandState
		change change
		want   model.CommandState
		host   string
	}{
		"it is offered":              {waiting, unchanged, waiting, "web2"},
		"the hosts take turns":       {waiting, func(_ *planner, c *record.Command) { c.Ordinal = 1 }, waiting, "web3"},
		"an absent host is left out": {waiting, func(p *planner, _ *record.Command) { p.disconnect(1, time.Second) }, waiting, "web3"},
		"a fresh offer stays":        {waiting, offered(time.Second), waiting, "web3"},
		"an old offer moves on":      {waiting, offered(offerTime), waiting, "web1"},
		"no host has claimed it":     {waiting, after(taskPatience + time.Second), model.CommandMissed, ""},
		"the task was removed":       {waiting, func(p *planner, _ *record.Command) { p.Live.Revision.Service.Tasks = nil }, model.CommandMissed, ""},
		"the database was restored":  {waiting, func(p *planner, _ *record.Command) { p.term.Generation++ }, model.CommandMissed, ""},
		"it succeeds":                {running, reported(model.CommandSucceeded), model.CommandSucceeded, "web1"},
		"it fails":                   {running, reported(model.CommandFailed), model.CommandFailed, "web1"},
		"its host is cut off":        {running, func(p *planner, _ *record.Command) { p.disconnect(0, time.Hour) }, running, "web1"},
		"its lease expires":          {running, after(2 * time.Minute), model.CommandLost, "web1"},
		"a new coordinator waits":    {running, func(p *planner, c *record.Command) { after(time.Hour)(p, c); p.term.Since = p.now() }, running, "web1"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newTaskPlanner(noon.Add(24 * time.Hour))
			start := p.addStart(c.from)
			c.change(p, start)
			before := *start
			changes := p.CommandChanges()
			require.Equal(t, c.want, start.State, start.Reason)
			require.Equal(t, c.host, start.Host)
			require.Equal(t, start.State != before.State || start.Host != before.Host, len(changes.Updated) == 1, "only a change is stored")
		})
	}
}

func TestTaskScheduleContinuesFromNowAfterTheClockIsCorrected(t *testing.T) {
	changes := newTaskPlanner(noon.Add(9 * time.Hour)).CommandChanges()
	require.Empty(t, changes.Added)
	require.WithinDuration(t, noon.Add(time.Hour), *changes.Schedules[0].NextAt, 0)
	require.Len(t, changes.Rewound, 1)

	changes = newTaskPlanner(time.Unix(0, 0)).CommandChanges()
	require.Len(t, changes.Added, 1+24, "the decades before the last day are one record")
	require.WithinDuration(t, noon.Add(time.Hour), *changes.Schedules[0].NextAt, 0)
}

func TestTimeoutsRestartAfterABackwardClockCorrection(t *testing.T) {
	future := noon.Add(8 * time.Hour)
	for _, c := range []struct {
		from, want model.CommandState
		corrected  time.Duration // how long ago the clock was set back
	}{
		{model.CommandRunning, model.CommandRunning, 59 * time.Second},
		{model.CommandRunning, model.CommandLost, 61 * time.Second},
		{model.CommandWaiting, model.CommandWaiting, taskPatience},
		{model.CommandWaiting, model.CommandMissed, taskPatience + time.Second},
	} {
		p := newTaskPlanner(noon.Add(time.Hour))
		p.term.Since = noon.Add(-c.corrected)
		start := p.addStart(c.from)
		start.RequestedAt, start.StartedAt = future, &future
		start.LeaseUntil = new(future.Add(time.Minute))
		p.CommandChanges()
		require.Equal(t, c.want, start.State, "%s for %s", c.from, c.corrected)
	}
}
