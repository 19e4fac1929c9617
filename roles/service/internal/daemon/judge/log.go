// This file raises the alarms of a PostgreSQL's log, and of the journal of files.

package judge

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// logPatience is how long the log may be behind before that is an alarm. Its notification follows a minute later.
const logPatience = 4 * time.Minute

// judgeLog reports a log that stays behind, a slot that does not advance, and a base that has failed. An absent home
// has an alarm of its own.
func (p Place) judgeLog(j *Judgement) {
	report := p.LogReport()
	if !p.Serves() || p.NewestBackup() == nil || !p.Host(p.Home.Host).Present {
		return
	}
	problem := Problem{Code: CodeNoBackup, Topic: TopicBackup}
	isBehindFor := func(d time.Duration) bool {
		return !report.BehindSince.IsZero() && p.Now.Sub(report.BehindSince) >= d
	}
	_, awaitsBase := restorepoint.OpenGap(report.Gaps, report.History)
	hasStalled := report.History != "" && report.Problem != "" && !awaitsBase && isBehindFor(wire.MaxLogLoss)
	switch {
	case isBehindFor(logPatience), hasStalled:
		if !isBehindFor(logPatience) { // The status shows it at once, and only the alarm waits.
			problem.Topic, problem.Recent = "", true
		}
		stamp := func(t time.Time) string { return t.UTC().Format(time.DateTime + " UTC") }
		problem.About, problem.Detail = "log", "the continuous backup is "+p.LogStatus(p.Environment).Summary(stamp)
		problem.Fix = "fix the cause; it then catches up by itself"
	case report.SlotProblem != "":
		problem.About, problem.Detail = "slot", "the server may retain WAL that the bucket has: "+report.SlotProblem
		problem.Fix = "fix the cause; the host tries again every two seconds"
	case len(report.Delays) > 0 && report.Delays[0].Problem != "":
		problem.About, problem.Detail = "file", "the journal has lacked the changes of "+report.Delays[0].String()+
			" for more than ten minutes"
		problem.Fix = "keep such a file outside of the volumes, or write backup: {continuous: false} in service.yaml"
	case report.Current && report.BaseProblem != "":
		problem.About, problem.Detail = "base",
			"there is no new base backup, so the replay of a moment grows: "+report.BaseProblem
		problem.Fix = "fix the cause, and try again: forgeyard env tasks " + p.Name + " --run " + model.BackupBaseTask
	default:
		return
	}
	j.add(problem)
}
