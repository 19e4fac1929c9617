// This file tests the decisions behind the pages about data, versions, requests and machines.

package console

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/fsm"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func rendered(t *testing.T, page, name string, data any) string {
	var html strings.Builder
	require.NoError(t, templates()[page].ExecuteTemplate(&html, name, data))
	return html.String()
}

func TestSnapshotHasTheReasonOfTheNearestBackup(t *testing.T) {
	at := func(seconds int64) *time.Time { return new(time.Unix(seconds, 0)) }
	backups := []model.Command{
		{RequestedBy: "waiting"},
		{RequestedBy: "admin", StartedAt: at(110), FinishedAt: at(120)},
		{DueAt: at(100), StartedAt: at(100), FinishedAt: at(105)},
	}
	for seconds, want := range map[int64]string{99: "scheduled", 104: "scheduled", 109: "requested by admin", 900: ""} {
		require.Equal(t, want, snapshotReason(model.Snapshot{Time: *at(seconds)}, "", backups), seconds)
	}
	require.Equal(t, "before the migration of 2", snapshotReason(model.Snapshot{Time: *at(104)}, "2", backups))
	require.Contains(t, snapshotReason(model.Snapshot{DiscardedBy: "r"}, "", backups), "discarded")
}

func TestVersionOfAnotherEnvironmentIsNotPreselected(t *testing.T) {
	e := model.Environment{Name: "shop/live", Settings: model.Settings{Follow: "shop/stable"}}
	own := model.Outcome{Environment: e.Name, Fate: model.FateSuperseded}
	none := model.Outcome{Environment: e.Name, Fate: model.FateNone}
	other := model.Outcome{Environment: "shop/pr-7", Fate: model.FateLive}
	require.True(t, isMeantForOthers(release.Release{Outcomes: []model.Outcome{none, other}}, e))
	require.True(t, isMeantForOthers(release.Release{Deployed: true}, e), "its environment is deleted")
	require.False(t, isMeantForOthers(release.Release{Version: "8eb9803d5343"}, e), "it was shipped with --no-deploy")
	require.False(t, isMeantForOthers(release.Release{Outcomes: []model.Outcome{other, own}}, e))
	require.False(t, isMeantForOthers(release.Release{Version: "2.0", Outcomes: []model.Outcome{none}}, e))
	promoted := release.Release{Project: "shop", Channels: []string{"stable"}, Outcomes: []model.Outcome{other}}
	require.False(t, isMeantForOthers(promoted, e))
}

func TestVersionThatWasTakenBackIsNotPreselected(t *testing.T) {
	e := model.Environment{Name: "shop/live"}
	replaced := model.Outcome{Environment: e.Name, Fate: model.FateSuperseded}
	stillRuns := model.Outcome{Environment: "shop/worker", Fate: model.FateLive, Undone: true}
	require.Contains(t, troubleOf(release.Release{Outcomes: []model.Outcome{replaced, stillRuns}}, e, false), "undone")
	require.NotEmpty(t, troubleOf(release.Release{Outcomes: []model.Outcome{replaced}}, e, true))
	require.Empty(t, troubleOf(release.Release{Outcomes: []model.Outcome{replaced}}, e, false))
}

func TestConfirmationListsAnImageAsOneFile(t *testing.T) {
	layout := func(version byte) []release.File {
		index := release.File{Name: "image/index.json"}
		index.Digest[0] = version
		return []release.File{
			{Name: fmt.Sprint("image/blobs/sha256/", version), Size: 7}, {Name: "image/oci-layout"}, index,
			{Name: "index.json"},
		}
	}
	var c changes
	c.compare(layout(1), layout(0))
	image := release.File{Name: "image/ (container image)", Size: 7}
	require.Equal(t, changes{Files: []fileChange{{image, "changed"}}, Same: 1}, c)
}

func TestMinuteListsItsFailedAndSlowestRequestsAsText(t *testing.T) {
	var m minuteRequests
	for i := range 100 {
		m.add(model.Request{Path: "/<img src=x>", Status: 200 + 300*(i%2), Millis: float64(i * 37 % 100)})
	}
	require.Equal(t, []int{100, 50, 20, 20}, []int{m.Total, m.Failures, len(m.Failed), len(m.Slowest)})
	require.Equal(t, []float64{99, 80}, []float64{m.Slowest[0].Millis, m.Slowest[19].Millis})
	page := rendered(t, "servicelog", "content", view{Data: serviceLogPage{Environment: "shop/live", Minute: &m}})
	require.Contains(t, page, "/&lt;img src=x&gt;")
	require.NotContains(t, page, "<img")
	require.Contains(t, page, `id="tab-data"`)
}

func TestChartScalesLatencyToItsSlowestMinute(t *testing.T) {
	heights := func(means ...float64) (pixels []int) {
		var hour model.Traffic
		for _, mean := range means {
			hour.Minutes = append(hour.Minutes, model.TrafficMinute{Requests: 1, Mean: mean})
		}
		for _, bar := range newTrafficChart(&hour, nil, nil).Bars {
			pixels = append(pixels, bar.Latency)
		}
		return pixels
	}
	require.Equal(t, []int{20, 80, 0}, heights(100, 400, 0))
	require.Equal(t, []int{4, 8}, heights(0.5, 1), "noise stays flat")
}

func TestOutageLinksToTheLog(t *testing.T) {
	e := model.Environment{Name: "shop/live", Health: &model.EnvironmentHealth{
		State: model.Down, Problems: []model.Problem{{Detail: "it crashes", Fix: "forgeyard env logs shop/live"}},
	}}
	banner := rendered(t, "home", "outage", view{Data: e})
	require.Contains(t, banner, `href="/console/environments/shop/live/log"`)
	require.NotContains(t, banner, "forgeyard env logs")
}

func TestUndoHasAFormOnlyIfTheVisitorCanRunIt(t *testing.T) {
	page := func(plan model.UndoPlan) string {
		plan.Environment = "shop/live"
		u := &undoView{UndoPlan: plan, Named: versionname.Undo{Undoes: []string{"<b>2"}}}
		data := environmentPage{Undo: u}
		data.askUndo()
		return rendered(t, "environment", "undoTab", view{Data: data})
	}
	const form = `action="/console/act/undo"`
	stuck := &model.UndoProgress{Phase: model.UndoStuck, Failure: "the disk is full"}
	require.Regexp(t, `(?s)`+form+`.*&lt;b&gt;2`, page(model.UndoPlan{}))
	require.Regexp(t, `(?s)the disk is full.*`+form+`.*Continue`, page(model.UndoPlan{Progress: stuck}))
	require.Contains(t, page(model.UndoPlan{Absent: []string{"web2"}}), `name="leave-out" required`)
	for want, plan := range map[string]model.UndoPlan{
		"lacks <code>env.exec:a/b":     {Lacks: []string{"env.exec:a/b"}},
		"because the snapshot is gone": {Obstacle: "the snapshot is gone"},
		"nothing to undo":              {Done: true},
		"after the switch":             {Progress: &model.UndoProgress{Outcome: model.UndoAbandoned}},
	} {
		require.Contains(t, page(plan), want)
		require.NotContains(t, page(plan), form, want)
	}
}

func TestBuildSaysForWhomItsRolloutWaits(t *testing.T) {
	e := model.Environment{
		Name: "shop/live", Live: &model.Rollout{Version: "1", State: model.Live},
		Latest: &model.Rollout{Version: "2", State: model.Waiting, Reason: "absent hosts: web2"},
		Hosts: []model.HostStatus{
			{Name: "web1", Present: true, Version: "1", Healthy: true, Current: true}, {Name: "web2"},
		},
	}
	d := delivery{Environments: []model.Environment{e}}
	d.Version = "2"
	page := rendered(t, "build", "content", view{Data: buildPage{Deliveries: []delivery{d}}})
	require.Regexp(t, `(?s)>waiting<.*absent hosts: web2.*web1: has another version.*web2: absent`, page)
	require.NotContains(t, page, "chip good")
}

func TestMachineMayFailOnlyIfNothingWouldStop(t *testing.T) {
	judged := func(allowed bool, effects *diagnosis.Effects) (card machineCard) {
		w := diagnosis.WhatIf{Effects: effects}
		w.Allowed, w.Reason = allowed, "the quorum needs it"
		card.judge(w, func(environment string) bool { return environment == "shop/live" })
		return card
	}
	primary := judged(true, &diagnosis.Effects{Replication: &diagnosis.Replication{LosesPrimary: true}})
	require.Regexp(t, `(?s)PostgreSQL's primary.*may fail now`,
		rendered(t, "home", "content", view{Data: homePage{Machines: []machineCard{primary}}}))
	require.Equal(t, "must not fail now", judged(false, &diagnosis.Effects{}).Verdict)
	require.Contains(t, judged(true, nil).Verdict, "cannot tell")
	require.Contains(t, judged(true, &diagnosis.Effects{Unexamined: "no PostgreSQL"}).Verdict, "cannot tell")
	unplaced := diagnosis.Effect{Impact: diagnosis.ImpactUnknown, Reason: "no machine has its address"}
	require.Equal(t, []string{"PostgreSQL: " + unplaced.Reason},
		judged(true, &diagnosis.Effects{PostgreSQL: unplaced}).Reasons)
	down := diagnosis.Effect{Impact: diagnosis.ImpactDown, Reason: "it is its home"}
	card := judged(true, &diagnosis.Effects{Environments: []diagnosis.EnvironmentEffect{
		{Name: "shop/live", Effect: down}, {Name: "blog/live", Effect: down},
	}})
	require.Equal(t, "shop/live would be down: it is its home", card.Reasons[0])
	require.NotContains(t, card.Reasons[1], "blog")
}

func TestFooterOfOneServerSpeaksOfNoQuorum(t *testing.T) {
	for members, speaks := range map[int]bool{1: false, 3: true} {
		status := health.ClusterStatus{Headline: health.Degraded, Members: make([]health.MemberRow, members)}
		page := rendered(t, "members", "layout", view{Status: status})
		require.Equal(t, speaks, strings.Contains(page, "A quorum last confirmed"))
	}
}

func TestDataListsADiscardedMomentAndOffersTheCopyFirst(t *testing.T) {
	now := time.Date(2027, 1, 5, 14, 39, 20, 0, time.UTC)
	discarded := func(age time.Duration) model.Discarded {
		return model.Discarded{Environment: "db/live", Snapshot: model.Moment{Time: now.Add(-age)}.ID()}
	}
	log := &model.LogStatus{Spans: []model.Span{{From: now.Add(-time.Hour), To: now}}}
	s := dataStore{Environment: model.Environment{Name: "db/live", Settings: model.Settings{Name: "db/live"}}}
	s.Data = &model.Data{Backup: &model.BackupStatus{Log: log}, Discarded: new(discarded(time.Minute))}
	s.listDiscarded([]model.Discarded{discarded(time.Minute), discarded(time.Hour), discarded(2 * discardedKept)}, now)
	require.Len(t, s.Discarded, 2)

	s.findCopy([]model.Environment{{Name: "db/staging"}})
	require.NotEqual(t, "db/staging", s.Copy, "its data is no copy")
	s.findCopy([]model.Environment{{Name: "db/trial", Settings: model.Settings{CopyOf: "db/live"}}})
	page := rendered(t, "environment", "dataTab", view{Data: environmentPage{Stores: []dataStore{s}}})
	require.Equal(t, []string{
		"forgeyard env restore db/trial --at 2027-01-05T14:30:00Z --from db/live",
		"forgeyard env restore db/live --at 2027-01-05T14:30:00Z",
		"forgeyard env restore db/trial 20270105T143820Z --from db/live",
		"forgeyard env restore db/trial 20270105T133920Z --from db/live",
	}, regexp.MustCompile(`forgeyard env restore[^<]*`).FindAllString(page, -1))
}

func TestTapOnTheChartLeadsToTheWorstMinuteNearby(t *testing.T) {
	hour := model.Traffic{Until: time.Date(2027, 1, 5, 15, 0, 0, 0, time.UTC)}
	for minute, errors := range map[int]int64{51: 0, 52: 1, 53: 0, 57: 0} {
		start := time.Date(2027, 1, 5, 14, minute, 0, 0, time.UTC)
		hour.Minutes = append(hour.Minutes, model.TrafficMinute{Start: start, Requests: 9, Errors: errors})
	}
	targets := newTrafficChart(&hour, nil, nil).Targets
	require.Len(t, targets, 2)
	require.Equal(t, "2027-01-05T14:52:00Z", targets[0].Start)
}

func TestRoleOfACutOffDaemonIsUnknown(t *testing.T) {
	status := health.ClusterStatus{RoleRows: []health.RoleRow{{Role: fsm.SchedulerLeader, Active: health.NotKnown}}}
	page := rendered(t, "actors", "content", view{Status: status})
	require.Contains(t, page, ">unknown<")
	require.NotContains(t, page, "not active")
}

func TestEpochsBeginWithTheNewest(t *testing.T) {
	change := func(owner string, second int64) diagnosis.Change {
		return diagnosis.Change{Subject: "role/SchedulerLeader", To: owner, At: time.Unix(second, 0)}
	}
	picture := drawTimeline(health.ClusterStatus{}, []diagnosis.Change{change("new", 9), change("old", 1)})
	old, newest := picture.Boxes[0], picture.Boxes[1]
	require.Less(t, newest.X+newest.Width, old.X)
	require.LessOrEqual(t, old.X+old.Width, picture.Width)
}
