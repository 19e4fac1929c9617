// This file tests what the fleet says about the log of a PostgreSQL.

package judge

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func loggedPlace(now time.Time, report wire.LogReport) Place {
	const repository = "s3:https://s3.example.org/backups/db"
	e := &record.Environment{Name: "db/production"}
	e.Settings.Backup, e.Home.Host = &model.Backup{Repository: repository}, "a"
	e.Live = &record.Rollout{Instance: "i"}
	e.Live.Revision.Service = model.Service{Image: "postgres", Backup: model.BackupSteps{Kind: model.BackupPostgres}}
	e.Served = e.Live
	e.Orders = map[string]record.Order{"a": {Wanted: record.Wanted{Log: repository}}}
	e.Reports = map[string]wire.Report{"a": {StoredLog: &report}}
	e.LastBackup = record.LastBackup{Repository: repository, Taken: model.Snapshot{ID: "dump"}}
	e.LastBackup.Log.Spans = []wire.LogSpan{
		{History: "old", Span: model.Span{From: now.Add(-9 * time.Hour), To: now.Add(-8 * time.Hour)}},
		{History: "new", Span: model.Span{From: now.Add(-7 * time.Hour), To: now.Add(-6 * time.Hour)}},
	}
	home := model.Host{Name: "a", Present: true, LastSeen: &now}
	return Place{e, record.Snapshot{Now: now, Hosts: []model.Host{home}}}
}

func TestLogIsSafeOnlyAsFarAsItsHomeHasSaid(t *testing.T) {
	now := time.Date(2027, 1, 5, 14, 0, 0, 0, time.UTC)
	p := loggedPlace(now, wire.LogReport{History: "new", Current: true})
	status := p.LogStatus(p.Environment)
	require.True(t, status.Current && p.TakesPoints())
	require.Equal(t, now.Add(-5*time.Second), status.SafeUntil)
	require.Equal(t, []time.Time{now.Add(-8 * time.Hour), status.SafeUntil},
		[]time.Time{status.Spans[0].To, status.Spans[1].To})

	p.LastBackup.Drills.Failure = "a piece is missing"
	require.False(t, p.TakesPoints(), "a migration then gets a dump")

	p.Now, p.Hosts[0].Present = now.Add(time.Hour), false
	status = p.LogStatus(p.Environment)
	require.False(t, status.Current)
	require.Equal(t, now.Add(-5*time.Second), status.SafeUntil, "an absent home stores nothing")

	p.Orders["a"] = record.Order{Wanted: p.Orders["a"].Wanted, Stamp: wire.Stamp{Generation: 2}}
	require.Equal(t, now.Add(-6*time.Hour), p.LogStatus(p.Environment).SafeUntil, "the report precedes a recovery")
}

func TestStatusOffersNoMomentOfAGap(t *testing.T) {
	now := time.Date(2027, 1, 5, 14, 0, 0, 0, time.UTC)
	start, gap := now.Add(-7*time.Hour), restorepoint.Gap{History: "new", From: now.Add(-390 * time.Minute)}
	p := loggedPlace(now, wire.LogReport{History: "new", SafeUntil: gap.From, Gaps: []restorepoint.Gap{gap}})
	status := p.LogStatus(p.Environment)
	require.Equal(t, gap.From, status.SafeUntil)
	require.Equal(t, []model.Span{{From: start, To: gap.From}}, status.Spans[1:])

	gap.Until = now.Add(-time.Minute)
	p = loggedPlace(now, wire.LogReport{History: "new", Current: true, Gaps: []restorepoint.Gap{gap}})
	status = p.LogStatus(p.Environment)
	require.Equal(t, []model.Span{{From: start, To: gap.From}, {From: gap.Until, To: now.Add(-wire.MaxLogLoss)}},
		status.Spans[1:])
}

func TestStatusSaysWhyTheLogIsNotStored(t *testing.T) {
	ownDump := model.Service{
		Protocol: "tcp", Volumes: map[string]string{"data": "/data"},
		Backup: model.BackupSteps{Dump: []string{"pg_dump"}},
	}
	for cause, change := range map[string]func(p Place){
		"it begins with the next backup":                func(Place) {},
		"the home has not been ordered to store it yet": func(p Place) { p.Orders["a"] = record.Order{} },
		"the home is absent":                            func(p Place) { p.Hosts[0].Present = false },
		"backup.repository":                             func(p Place) { p.Settings.Backup.Repository = "b2:" },
		"backup: postgres":                              func(p Place) { p.Served.Revision.Service = ownDump },
	} {
		p := loggedPlace(time.Now(), wire.LogReport{})
		change(p)
		require.Contains(t, p.LogStatus(p.Environment).Problem, cause)
	}
}

func TestDoctorNotesRepositoriesThatProtectLess(t *testing.T) {
	p := loggedPlace(time.Now(), wire.LogReport{})
	p.Environments = append(p.Environments, p.Environment)
	for versioning, notes := range map[restic.Versioning]int{
		restic.VersioningUnknown: 0, restic.VersionsExpire: 0, restic.VersioningOff: 1, restic.VersionsStay: 1,
	} {
		backup := wire.BackupResult{Repository: p.Settings.Backup.Repository, Versioning: versioning}
		p.LastBackup = p.LastBackup.After(backup, 1, p.Now)
		require.Len(t, Repositories(p.Snapshot), notes)
		for _, f := range Repositories(p.Snapshot) {
			require.Equal(t, CodeVersioning, f.Code)
			require.Contains(t, f.Fix, restic.ExpiryRule)
		}
	}
	p.Settings.Backup.Repository = "b2:backups"
	require.Len(t, Repositories(p.Snapshot), 1)
	require.Equal(t, CodeNotContinuous, Repositories(p.Snapshot)[0].Code)
}

func TestLogRaisesAnAlarmOnceItStaysBehind(t *testing.T) {
	now := time.Now()
	problems := func(report wire.LogReport) []Problem {
		var j Judgement
		loggedPlace(now, report).judgeLog(&j)
		return j.Problems
	}
	away := wire.LogReport{History: "new", BehindSince: now.Add(-time.Second), Problem: "the bucket is away"}
	require.Empty(t, problems(away))
	for _, behind := range []time.Duration{wire.MaxLogLoss, 3 * time.Minute} {
		away.BehindSince = now.Add(-behind)
		require.Len(t, problems(away), 1)
		require.Contains(t, problems(away)[0].Detail, "the continuous backup is safe only up to ")
		require.True(t, problems(away)[0].Recent && problems(away)[0].Topic == "", "it raises no alarm yet")
	}
	away.BehindSince = now.Add(-logPatience)
	require.Len(t, problems(away), 1)
	require.Equal(t, TopicBackup, problems(away)[0].Topic)
	require.Contains(t, problems(away)[0].Detail, away.Problem)

	require.Empty(t, problems(wire.LogReport{History: "new", Current: true}))
	require.Len(t, problems(wire.LogReport{History: "new", Current: true, BaseProblem: "restic has failed"}), 1)

	stuck := wire.LogReport{History: "new", Current: true, SlotProblem: "the password is wrong"}
	require.Len(t, problems(stuck), 1)
	require.Contains(t, problems(stuck)[0].Detail, stuck.SlotProblem)
}
