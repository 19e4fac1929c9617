// This file decides when the problems of an environment or a disk cause a notification, and stores what has been announced.
// Package judge finds the problems.

package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/recovery"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	judgeEvery = 10 * time.Second
	// newsAfter is how long a failure or a recovery must last before users are notified. It is longer than hosts need to reconnect after a failover.
	newsAfter = time.Minute
	// crashNewsAfter is how long a service must be crashed or hung before users are notified. It is
	// shorter than newsAfter, because the host would restart the process before newsAfter had passed.
	crashNewsAfter = 30 * time.Second
	alarmPrefix    = record.AlarmPrefix
)

// alarm tracks a group of related problems, and the notifications sent about them. The group is either
// one category of an environment's problems (a judge.Topic), or the problems of one disk of a host.
type alarm struct {
	judge.Judgement
	disk     judge.Disk // set only for judge.TopicDisks
	topic    judge.Topic
	problems []judge.Problem // the topic's problems, the most urgent first
	// told holds the kind of the last notification that was sent for this alarm, and is empty while the alarm is
	// closed. It also holds each cause that was reported since the alarm opened. It is stored in the table
	// forge.conditions.
	told []string
	// fellows lists the keys of the other environments' alarms about the same lost host.
	fellows []string
	// followsFromLoss is true while the environment, or one that it uses, is down because a host is lost.
	followsFromLoss bool
}

const (
	causeDown = "down"
	// These are the ways in which an alarm can change, apart from getting a new cause.
	opens       = "opens"
	closes      = "closes"
	servesAgain = "serves again"
)

func causeOf(p judge.Problem) string {
	if p.Down {
		return causeDown
	}
	return p.Code + ":" + p.About
}

// knows reports whether a notification has already been sent for p. A notification about a full disk also covers low space on that disk.
func (a alarm) knows(p judge.Problem) bool {
	wasFull := p.Code == judge.CodeDiskLow && slices.Contains(a.told, causeOf(judge.Problem{Code: judge.CodeDiskFull, About: p.About}))
	return wasFull || slices.Contains(a.told, causeOf(p))
}

// alarmsOf returns the alarms that are already open or should be raised, keyed by the subject column
// of forge.conditions. It omits open alarms about anything that was stopped or removed.
func alarmsOf(s record.Snapshot, counts []record.RequestCount, told map[string]string) map[string]alarm {
	all := diskAlarms(s, told)
	for _, j := range judge.Fleet(s, counts) {
		if j.Environment != nil && j.Environment.Settings.Preview != nil { // Its failures are those of a branch.
			continue
		}
		add := func(topic judge.Topic, problems ...judge.Problem) {
			subject := j.AlarmKey(topic)
			if topic != "" && topic != judge.TopicDisks && (told[subject] != "" || problems != nil) {
				all[subject] = alarm{Judgement: j, topic: topic, problems: append(all[subject].problems, problems...), told: strings.Fields(told[subject])}
			}
		}
		for _, topic := range j.Topics() {
			add(topic)
		}
		for _, p := range j.Problems {
			add(p.Topic, p)
		}
	}
	markLosses(all)
	return all
}

// diskAlarms returns the alarms about the hosts' disks, by their keys in the table forge.conditions. If a host stops reporting a disk,
// that disk's alarm keeps its state. The host's keeper may have just restarted, and it reports some disks only after starting a container.
func diskAlarms(s record.Snapshot, told map[string]string) map[string]alarm {
	prefixOf := func(host string) string { return alarmPrefix + host + " " + string(judge.TopicDisks) + " " }
	alarmOf := func(subject string, d judge.Disk, unsettled bool) alarm {
		j := judge.Judgement{Unsettled: map[judge.Topic]bool{judge.TopicDisks: unsettled}}
		return alarm{Judgement: j, disk: d, topic: judge.TopicDisks, problems: d.Problems, told: strings.Fields(told[subject])}
	}
	all := map[string]alarm{}
	for subject, trouble := range told {
		if trouble != "" && slices.ContainsFunc(s.Hosts, func(h model.Host) bool { return strings.HasPrefix(subject, prefixOf(h.Name)) }) {
			all[subject] = alarmOf(subject, judge.Disk{}, true)
		}
	}
	for _, d := range judge.Disks(s) {
		if subject := prefixOf(d.Host) + d.Path; told[subject] != "" || d.Problems != nil {
			all[subject] = alarmOf(subject, d, d.NearlyLow())
		}
	}
	return all
}

// changes lists how the alarm has changed since its last notification.
func (a alarm) changes() (changes []string) {
	switch open := len(a.told) > 0; {
	case a.topic == judge.TopicService && a.Changing:
		return nil
	case !open && a.followsFromLoss:
		return nil
	case !open:
		return []string{opens}
	case len(a.problems) == 0 && !a.Unsettled[a.topic]:
		return []string{closes}
	case len(a.problems) == 0:
		return nil
	}
	for _, p := range a.problems {
		// The steps of a replacement give an environment that is down further problems, which are no news.
		isSequel := a.fellows != nil && slices.Contains(a.told, causeDown) && p.Code != judge.CodeAbsent
		if !a.knows(p) && !isSequel {
			changes = append(changes, causeOf(p))
		}
	}
	// Report "serves again" before the alarm closes only if the alarm is about missing hosts. With other
	// alarms, a service in a crash loop would trigger that notification at every start.
	if a.topic == judge.TopicHosts && slices.Contains(a.told, causeDown) && !a.problems[0].Down {
		changes = append(changes, servesAgain)
	}
	return changes
}

// patience returns how long a change in the alarm's state must persist before users are notified.
func (a alarm) patience(change string) time.Duration {
	isCrash := func(p judge.Problem) bool {
		return p.Code == judge.CodeCrashing && (change == opens || change == causeOf(p))
	}
	if slices.ContainsFunc(a.problems, isCrash) {
		return crashNewsAfter
	}
	return newsAfter
}

// trouble encodes an alarm's state as the string to store in forge.conditions once notification m has
// been sent. It returns "" if the alarm has no problems left.
func (a alarm) trouble(m message) string {
	if len(a.problems) == 0 {
		return ""
	}
	words := []string{string(m.Kind)}
	isDown := func(cause string) bool { return cause == causeDown }
	words = append(words, slices.DeleteFunc(slices.Clone(a.told), isDown)...)
	for _, p := range a.problems {
		words = append(words, causeOf(p))
	}
	slices.Sort(words)
	return strings.Join(slices.Compact(words), " ")
}

type change struct{ subject, what string }

// alarms records when each failure or recovery was first seen. The records are lost when the
// coordinator role moves, which delays a notification by at most newsAfter.
type alarms struct {
	judgedAt time.Time
	since    map[change]time.Time
}

// news returns the keys of the alarms that need a notification now. That is the case once an alarm's
// state has changed, and has then stayed the same for long enough.
func (a *alarms) news(all map[string]alarm, now time.Time) (subjects []string) {
	// After a long gap between evaluations, reset the time for which each alarm's new state has lasted.
	// Such a gap means that the database was unavailable, so the hosts could not report.
	if now.Sub(a.judgedAt).Abs() > 3*judgeEvery {
		a.since = nil
	}
	since := map[change]time.Time{}
	for subject, one := range all {
		for _, what := range one.changes() {
			c := change{subject, what}
			since[c] = cmp.Or(a.since[c], now)
			if now.Sub(since[c]) >= one.patience(what) {
				subjects = append(subjects, subject)
			}
		}
	}
	a.judgedAt, a.since = now, since
	subjects = slices.DeleteFunc(subjects, func(subject string) bool { return a.awaitsFellows(all, subject, now) })
	slices.Sort(subjects)
	return slices.Compact(subjects)
}

const tellSQL = `INSERT INTO forge.conditions VALUES ($1, $2, 0) ON CONFLICT (subject) DO UPDATE SET trouble = $2`

// raiseAlarms stores the notifications that are due.
func (r *run) raiseAlarms(ctx context.Context, g cluster.RoleGuard, s record.Snapshot) error {
	// An outage of PostgreSQL has its own alarm. What the rows say meanwhile neither opens nor closes another.
	if s.AnyUnknown() {
		r.alarms = alarms{judgedAt: s.Now}
		return nil
	}
	var told map[string]string
	var counts []record.RequestCount
	var isRecovering bool
	err := r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.Row(b, &told, record.OpenAlarmsSQL)
		query.Structs(b, &counts, record.ErringCountsSQL)
		query.Row(b, &isRecovering, `SELECT `+recovery.InProgressSQL)
	})
	if err != nil {
		return fmt.Errorf("read the stored alarms of running services: %w", err)
	}
	if isRecovering { // The environments are down until the recovery has restored them.
		r.alarms = alarms{judgedAt: s.Now}
		return nil
	}
	s.Generation = uint64(g.Generation())
	all := alarmsOf(s, counts, told)
	news := r.alarms.news(all, s.Now)
	// If an alarm is about something that was stopped or removed, close it without a notification, because nothing has recovered.
	gone := slices.DeleteFunc(slices.Collect(maps.Keys(told)), func(subject string) bool {
		environment, _, _ := strings.Cut(strings.TrimPrefix(subject, alarmPrefix), " ")
		return all[subject].topic != "" || s.Unreadable[environment] != nil
	})
	if len(news)+len(gone) == 0 {
		return nil
	}
	return r.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.conditions SET trouble = '' WHERE subject = ANY ($1)`, gone)
		var changed []alarm
		for _, subject := range news {
			changed = append(changed, all[subject])
			b.Queue(tellSQL, subject, all[subject].trouble(all[subject].message(s)))
		}
		for _, m := range messagesFor(changed, s, r.View().Members) {
			m.queue(b)
		}
	})
}
