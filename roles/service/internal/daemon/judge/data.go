// This file finds the problems of an environment's home and of its backups.

package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Labels returns the labels that select the hosts which should run the environment now.
func (p Place) Labels() []string {
	if p.Serves() {
		return p.Live.Selector
	}
	return p.Settings.Hosts
}

// HomeProblem explains why the home host cannot run the service, or why its data may be outdated or split.
func (p Place) HomeProblem() string {
	switch {
	case p.Served == nil:
	case p.HasHome():
		return cmp.Or(p.Doubt(p.Generation), p.HomeObstacle(p.Environment, p.Labels()))
	case p.Served.Revision.Service.IsDatabase() && p.LacksHome(p.Served.Revision.Service) &&
		len(p.Copies(p.Environment)) > 1:
		return fmt.Sprintf("%s each have a separate copy of the data; choose the one to keep, which stops the others: "+
			"forgeyard env home %s HOST; if that is intended, set home: false",
			strings.Join(p.Copies(p.Environment), ", "), p.Name)
	}
	return ""
}

// WaitingNote explains why host h does not run the service although it has the environment's labels:
// the volumes are on another host. It returns "" if that does not apply to h.
func (p Place) WaitingNote(h model.Host) string {
	moving := slices.ContainsFunc(p.Open(), func(r record.Rollout) bool { return r.Restore != nil && r.Restore.To == h.Name })
	if !h.Carries(p.Labels()) || !p.Waits(h.Name) || moving || p.HasUnknownHost() {
		return ""
	}
	if !h.Present {
		return fmt.Sprintf("%s is absent, and will wait when it returns, because the volumes of %s are on its home %s", h.Name, p.Name, p.Home.Host)
	}
	advice := p.ChangeHome(h.Name)
	if p.Settings.Backup != nil && !p.Host(p.Home.Host).Present { // a move needs the home host to be present
		advice = fmt.Sprintf("the home is absent, so if it is lost, use the last backup: forgeyard env restore %s --to %s", p.Name, h.Name)
	}
	note := fmt.Sprintf("%s waits, because the volumes of %s are on its home %s; %s", h.Name, p.Name, p.Home.Host, advice)
	if p.Settings.Backup == nil {
		note += "; to give each host volumes of its own, set home: false"
	}
	return note
}

// BackupProblems lists the problems that prevent backups of the given service in the environment.
func (p Place) BackupProblems(service model.Service, hosts []string) (problems []string) {
	if p.Settings.Backup == nil {
		return nil
	}
	if err := service.CheckCopyIsSafe(); err != nil {
		problems = append(problems, "backups fail: "+strings.TrimPrefix(err.Error(), "protocol: "))
	}
	for _, name := range hosts {
		if wire.Can(p.Host(name), wire.HasOldRestic) {
			problems = append(problems, name+" has a restic that is too old, so backups and restores fail there; install restic 0.14 or later")
		} else if !wire.Can(p.Host(name), wire.HasRestic) {
			problems = append(problems, name+" has no restic, so backups and restores fail there; install the package restic")
		}
	}
	return problems
}

// LiveBackupProblems is like BackupProblems for the live service, and also reports an overdue backup.
func (p Place) LiveBackupProblems() (problems []string) {
	if !p.Serves() || p.Settings.Backup == nil {
		return nil
	}
	hosts, _ := p.Place(p.Environment, p.Labels())
	possibleHomes, _ := p.Select(p.Labels())
	// Check even the hosts that the environment's labels do not select. A spare host may be given those labels later, to take over the data.
	for _, h := range p.Hosts {
		if h.Present && wire.Can(h, wire.HasOldRestic) && !slices.Contains(possibleHomes, h.Name) {
			possibleHomes = append(possibleHomes, h.Name)
		}
	}
	problems = p.BackupProblems(p.Live.Revision.Service, possibleHomes)
	if doubt := p.LastBackup.In(p.Settings.Backup.Repository).Problem(p.Name); doubt != "" {
		problems = append(problems, doubt)
	}
	if advice := wire.ForkAdvice(p.LastBackup.In(p.Settings.Backup.Repository).Fork, p.Name); advice != "" {
		problems = append(problems, advice)
	}
	if !p.HasHome() && len(hosts) > 1 && !p.IsExternal() {
		problems = append(problems, p.HomeObstacle(p.Environment, p.Labels()))
	}
	if p.HomeGaveUp() {
		problems = append(problems, fmt.Sprintf("backups cannot run until you keep the version that serves: forgeyard env rollback %s --to %s",
			p.Name, p.Reports[p.Home.Host].Version))
	}
	if overdue := p.overdueNote(); overdue != "" {
		problems = append(problems, overdue)
	}
	return problems
}

// HomeGaveUp reports whether the home host has stopped retrying a failed rollback, and so serves a version other than the live one.
func (p Place) HomeGaveUp() bool {
	r := p.Reports[p.Home.Host]
	return r.GaveUp && r.Version != "" && p.Serves()
}

func (p Place) judgeData(j *Judgement) {
	p.judgeBackups(j)
	if problem := p.HomeProblem(); problem != "" {
		topic := TopicService
		if len(p.members()) == 0 { // No separate problem is added, because the notification about the outage covers this case.
			topic = TopicHosts
		}
		j.add(Problem{Code: CodeHomeBlocked, Topic: topic, Detail: problem})
	}
}

// judgeBackups raises an alarm for a backup that never starts, a forked backup history, or a warning
// about the repository. None of these makes a task fail, so nothing else would notify the user.
func (p Place) judgeBackups(j *Judgement) {
	if p.Settings.Backup == nil {
		return
	}
	failed := slices.IndexFunc(p.Schedules, func(t record.Schedule) bool { return t.Task == model.BackupTask && hasFailed(t) })
	last := p.LastBackup.In(p.Settings.Backup.Repository)
	for _, detail := range p.LiveBackupProblems() {
		problem := Problem{Code: CodeNoBackup, Detail: detail}
		switch {
		case detail == p.overdueNote():
			problem.Topic, problem.About = TopicBackup, "overdue"
		case detail == wire.ForkAdvice(last.Fork, p.Name):
			problem.Topic, problem.About = TopicBackup, "fork"
		case detail == last.Problem(p.Name) && failed < 0:
			problem.Topic, problem.About = TopicBackup, "doubt"
		}
		j.add(problem)
	}
	p.judgeIdentity(j)
	p.judgeLog(j)
	p.judgeUnsaved(j)
	if failed >= 0 {
		j.Unsettled[TopicBackup] = true
		j.add(Problem{
			Code: CodeNoBackup, Detail: "the last backup did not succeed: " + p.Schedules[failed].Last.Reason,
			Fix: "fix the cause, and try again: forgeyard env backup " + p.Name,
		})
	}
}

// judgeUnsaved raises an alarm for changes of the volumes that have waited too long for a snapshot, whatever the cause.
// An absent home has an alarm of its own.
func (p Place) judgeUnsaved(j *Judgement) {
	since := p.Reports[p.Home.Host].UnsavedSince
	if since.IsZero() || !p.TakesInterims() || !p.Host(p.Home.Host).Present {
		return
	}
	j.add(Problem{
		Code: CodeNoBackup, Topic: TopicBackup, About: "unsaved",
		Detail: "the changes of the volumes since " + since.UTC().Format(timeLayout) + " are in no snapshot",
		Fix:    "check the repository; for the backup that hangs or fails, see: forgeyard env tasks " + p.Name,
	})
}

// judgeIdentity raises an alarm if the snapshots of a database elsewhere could not undo an application's migration.
func (p Place) judgeIdentity(j *Judgement) {
	found := p.LastBackup.Identity.Last
	if problem := found.ForeignProblem(p.Name); problem != "" {
		j.add(Problem{Code: CodeNoBackup, Topic: TopicBackup, About: "foreign", Detail: problem})
	}
	for _, stray := range found.Strays {
		j.add(Problem{
			Code: CodeNoBackup, Topic: TopicBackup, About: stray.Application, Detail: stray.Explain(p.Name),
			Fix: "afterwards, check again: forgeyard env backup " + p.Name,
		})
	}
}

func (p Place) overdueNote() string {
	if overdue := p.BackupOverdue(p.Now); overdue != "" {
		return "the backup is overdue: " + overdue
	}
	return ""
}
