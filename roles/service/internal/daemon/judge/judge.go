// Package judge decides what is wrong with services. Its functions are pure. Status, doctor, the console, the
// notifications and the metrics only present its judgements.
//
// This file evaluates one environment, and the whole fleet.
package judge

import (
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// patience is how long a host may be absent or outdated, or a rollout may wait, before doctor reports it.
const patience = 30 * time.Second

// Place is one environment together with the state of the fleet's hosts.
type Place struct {
	*record.Environment
	record.Snapshot
}

// Topic identifies a group of an environment's problems that share one alarm. The values are persisted, so they must not change.
type Topic string

// These are the alarm topics. TopicCertificate is a prefix, to which a certificate's name is appended. The alarms of TopicDisks belong to disks, not to
// environments.
const (
	TopicService     Topic = "service"
	TopicHosts       Topic = "hosts"
	TopicDisks       Topic = "disks"
	TopicBackup      Topic = "backup"
	TopicDrill       Topic = "drill"
	TopicCertificate Topic = "certificate "
)

// Problem is one occurrence of a finding, such as one absent host.
type Problem struct {
	Code      string
	About     string // the host, domain or task concerned; together with the error code, it identifies the cause
	Detail    string
	Fix       string // if empty, the usual advice for the code applies
	Topic     Topic  // if empty, the problem raises no alarm
	Down      bool   // no host is known to serve the environment
	Recent    bool   // The problem is so new that a host may just be reconnecting or catching up. Doctor and the metrics do not show it yet.
	Recovered bool   // the problem has passed, and is shown only as a warning
}

func (p Problem) isFailedBackup() bool { return p.Code == CodeTask && p.About == model.BackupTask }

// Judgement is the health of one environment.
type Judgement struct {
	Name        string
	Environment *record.Environment // nil if only a host knows the environment
	State       model.HealthState   // empty if the environment is not meant to run anything
	Problems    []Problem           // the most urgent first
	// Unsettled holds the alarm topics that show no problem now, but have not clearly recovered. Their
	// alarms stay open, to avoid flapping when a service hovers around a threshold.
	Unsettled map[Topic]bool
	// Changing is set during a rollout and its watch period. The rollout sends its own notifications about the service during that time.
	Changing bool
	// Requests and Errors count the latest requests and their failures, if at least one in twenty has failed.
	Requests, Errors int64
}

func (j *Judgement) add(p Problem) {
	if p.Fix == "" {
		p.Fix = kinds[rank(p.Code)].Fix + " " + j.Name
	}
	j.Problems = append(j.Problems, p)
}

// Fleet evaluates the health of every environment. The request counts must be sorted by minute.
func Fleet(s record.Snapshot, counts []record.RequestCount) (all []Judgement) {
	countsOf := map[string][]record.RequestCount{}
	for _, c := range counts {
		countsOf[c.Environment] = append(countsOf[c.Environment], c)
	}
	for _, e := range s.Environments {
		all = append(all, Place{e, s}.Judge(countsOf[e.Name]))
	}
	for _, stray := range s.Strays {
		if r := stray.Report; r.Serving != "" && model.CheckName(r.Environment) == nil {
			j := Judgement{Name: r.Environment}
			j.add(Problem{
				Code: CodeHolds, About: stray.Host, Topic: TopicService,
				Detail: fmt.Sprintf("%s runs %s, and the database does not have the environment", stray.Host, r.Version),
				Fix:    "create it again: forgeyard env set FILE; then choose what is to run: forgeyard env deploy " + r.Environment,
			})
			all = append(all, j)
		}
	}
	return all
}

// Judge evaluates the health of the environment. The request counts must be those of this environment, sorted by minute.
func (p Place) Judge(counts []record.RequestCount) Judgement {
	j := Judgement{Name: p.Name, Environment: p.Environment, Unsettled: map[Topic]bool{}}
	if p.HasUnknownHost() {
		p.judgeUnknown(&j)
		return j
	}
	p.judgeHosts(&j)
	p.judgeDomains(&j)
	p.judgeWork(&j)
	p.judgeClosure(&j)
	if p.live() {
		p.judgeAvailability(&j)
		p.judgeRequests(&j, counts)
		p.judgeData(&j)
		p.judgeDrills(&j)
		p.judgeDisks(&j)
		p.judgeCopies(&j)
	}
	slices.SortStableFunc(j.Problems, func(a, b Problem) int { return a.urgency() - b.urgency() })
	return j
}

func (p Place) live() bool { return !p.Deleted && p.Serves() }

// judgeClosure reports a site that stays closed until somebody finishes a move or an undo, or gives it up.
func (p Place) judgeClosure(j *Judgement) {
	switch m, undo := p.Maintenance, p.Undo; {
	case p.Deleted:
	case m.IsForMove():
		move, advice := m.ExplainMove()
		j.add(Problem{
			Code: CodeMoving, About: m.Moves, Fix: advice,
			Detail: fmt.Sprintf("%s began %s at %s", m.By, move, m.Since.UTC().Format(timeLayout)),
		})
	case undo != nil && undo.Progress.Closed && undo.Progress.NeedsHelp():
		j.add(Problem{
			Code: CodeMoving, About: "undo", Detail: "its undo has failed: " + undo.Progress.Failure,
			Fix: "continue it, or add --cancel to give it up: forgeyard env undo " + p.Name,
		})
	}
}

// urgency returns the sort key of a problem. A lower value is more urgent.
func (p Problem) urgency() int {
	switch {
	case p.Down:
		return -1
	case p.Recovered:
		return len(kinds)
	}
	return rank(p.Code)
}

// judgeCopies reports each host that does not run a dependency (see `uses` and `routes`) that this
// environment needs on the same host. A rollout to such a host is refused, but host labels can change after a rollout.
func (p Place) judgeCopies(j *Judgement) {
	hosts := namesOf(p.members())
	for _, missing := range slices.Concat(p.MissingCopies(p.Live, hosts), p.RouteGaps(p.Environment, hosts)) {
		j.add(Problem{Code: CodeMissingCopy, Detail: missing, Topic: TopicService})
	}
}

// judgeWork finds rollouts and tasks that are stuck or do not run.
// It raises no alarm for a failed task, because the transaction that records the failure already sends a notification.
func (p Place) judgeWork(j *Judgement) {
	for _, r := range p.Waiting {
		if r.Progress.Reason != "" && p.Now.Sub(r.RequestedAt) > patience {
			j.add(Problem{Code: CodeWaiting, Detail: r.Progress.Reason})
		}
	}
	if _, behind := p.Course(p.Now); behind != "" && (p.Channel != "" || p.Now.Sub(p.SetAt) > patience) {
		j.add(Problem{Code: CodeBehind, Detail: behind})
	}
	for _, t := range p.Schedules {
		// judgeDrills, judgeLog and the rollout that has asked for a restore point cover these tasks.
		covered := []string{model.BackupDrillTask, model.BackupBaseTask, model.BackupPointTask}
		if t.Task == model.BackupInterimTask && hasFailed(t) && t.Last.State != model.CommandFailed {
			continue // The home asks for another.
		}
		if hasFailed(t) && !slices.Contains(covered, t.Task) {
			j.add(Problem{Code: CodeTask, About: t.Task, Detail: fmt.Sprintf("%s: %s: %s", t.Task, t.Last.State, t.Last.Reason)})
		}
	}
}

func hasFailed(t record.Schedule) bool {
	return t.Last != nil && t.Last.State != model.CommandSucceeded && !t.Last.WasCancelled()
}

// AlarmKey returns the key of the environment's alarm about a topic.
func (j Judgement) AlarmKey(topic Topic) string {
	return record.AlarmPrefix + j.Name + " " + string(topic)
}

// Document converts the environment's evaluated health to its API representation. open is the result of record.OpenAlarmsSQL.
func (j Judgement) Document(open map[string]string) *model.EnvironmentHealth {
	if j.State == "" {
		return nil
	}
	const most = 20
	doc := &model.EnvironmentHealth{State: j.State, Requests: j.Requests, Errors: j.Errors}
	for _, topic := range j.Topics() {
		// A failed backup has no topic, because its task has sent the notification. It is an alarm nonetheless.
		raises := func(p Problem) bool {
			return p.Topic == topic && !p.Recent || topic == TopicBackup && p.isFailedBackup()
		}
		if open[j.AlarmKey(topic)] != "" || slices.ContainsFunc(j.Problems, raises) {
			doc.Alarms = append(doc.Alarms, string(topic))
		}
	}
	doc.Alarms = slices.Compact(doc.Alarms)
	for _, p := range j.Problems[:min(len(j.Problems), most)] {
		if p.isFailedBackup() { // A problem with CodeNoBackup already reports it.
			continue
		}
		doc.Problems = append(doc.Problems, model.Problem{Code: p.Code, Detail: p.Detail, Fix: p.Fix})
	}
	return doc
}

// Topics lists the environment's alarm topics for which a "problem resolved" notification can be sent. A stopped environment has none.
func (j Judgement) Topics() []Topic {
	if j.State == "" {
		return nil
	}
	topics := []Topic{TopicService, TopicHosts}
	if j.Environment.Settings.Backup != nil {
		topics = append(topics, TopicBackup, TopicDrill)
	}
	for _, d := range j.Environment.Domains {
		if topic := certificateTopic(d); topic != "" {
			topics = append(topics, topic)
		}
	}
	return topics
}
