// This file decides when to report a finding about the fleet: after it has lasted a minute, when it gets worse, as a reminder, and when it is resolved.

package notify

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const (
	// newsAfter is how long a finding must be present, or absent, before that is reported. A restart or a failover
	// takes less time.
	newsAfter    = time.Minute
	undecidedFor = 5 * time.Minute // how long a change stays pending while the health checks are inconclusive
	day          = 24 * time.Hour
	week         = 7 * day
	// forgetAfter is how long an alarm's subject, such as a removed machine, may be missing before the alarm is
	// silently dropped.
	forgetAfter = 90 * day
)

// alarm is a finding that has been reported to users.
type alarm struct {
	Finding health.Finding
	ToldAt  time.Time
}

type alarmKey struct{ code, subject string }

func keyOf(f health.Finding) alarmKey { return alarmKey{f.Code, f.Subject} }

// reminderDue reports whether a finding that is still active is to be repeated.
func reminderDue(f health.Finding, toldAt, now time.Time) bool {
	if inLastWeek := f.Expires.After(toldAt) && f.Expires.Sub(now) <= week; inLastWeek {
		return now.Sub(toldAt).Abs() >= day
	}
	return now.Sub(toldAt).Abs() >= week
}

// change is a difference between the current result of the health checks and what was last reported to users.
type change struct {
	alarmKey
	told     health.Severity // the severity last reported to users, or "" for a new finding
	affected int             // the number of affected subjects that was last reported
	ended    bool
}

// isWorse reports whether a finding has become more severe or more widespread since it was reported.
// Alarms stored by older Forgeyard versions do not record how widespread it was.
func isWorse(f, told health.Finding) bool {
	return f.Severity.Rank() > told.Severity.Rank() || told.Affected > 0 && f.Affected > told.Affected
}

// pending records when each unreported change of an alarm was first seen. A new coordinator starts
// with an empty map, which merely delays the notification.
type pending map[change]time.Time

// alarmNews lists the alarms whose state changed in one round of health checks.
type alarmNews struct{ raised, ended, forgotten []health.Finding }

// advance compares the latest results of the health checks with the alarms that were already reported.
// It returns the changes to report now, and the changes that are still pending.
func (p pending) advance(found diagnosis.Alarms, told []alarm, now time.Time) (news alarmNews, next pending) {
	next = pending{}
	hasLasted := func(c change) bool {
		next[c] = cmp.Or(p[c], now)
		return now.Sub(next[c]) >= newsAfter
	}
	inactive := map[alarmKey]alarm{}
	for _, a := range told {
		inactive[keyOf(a.Finding)] = a
	}
	for _, f := range found.Active {
		last := inactive[keyOf(f)]
		delete(inactive, keyOf(f))
		due := reminderDue(f, last.ToldAt, now)
		if isWorse(f, last.Finding) {
			due = hasLasted(change{alarmKey: keyOf(f), told: last.Finding.Severity, affected: last.Finding.Affected})
		}
		if due {
			news.raised = append(news.raised, f)
		}
	}
	// On a busy machine some health checks do not finish, so a pending alarm change is neither confirmed nor refuted. Keep
	// it, with its original start time. If its delay began anew each time, a lasting failure might never be reported.
	for c, since := range p {
		active := slices.ContainsFunc(found.Active, func(f health.Finding) bool { return keyOf(f) == c.alarmKey })
		undecided := !active && !found.Ended(health.Finding{Code: c.code, Subject: c.subject})
		if undecided && now.Sub(since) < undecidedFor {
			next[c] = since
		}
	}
	for key, a := range inactive {
		switch ended := found.Ended(a.Finding); {
		case ended && hasLasted(change{alarmKey: key, told: a.Finding.Severity, ended: true}):
			news.ended = append(news.ended, a.Finding)
		case !ended && now.Sub(a.ToldAt) > forgetAfter:
			news.forgotten = append(news.forgotten, a.Finding)
		}
	}
	return news, next
}

// messages groups doctor's findings by code, and returns one notification per group. A problem that affects several machines is thus reported once.
func messages(findings []health.Finding, ended bool, now time.Time) (all []model.Notification) {
	byCode := map[string][]health.Finding{}
	for _, f := range findings {
		byCode[f.Code] = append(byCode[f.Code], f)
	}
	for _, code := range slices.Sorted(maps.Keys(byCode)) {
		group := byCode[code]
		slices.SortFunc(group, func(a, b health.Finding) int {
			return cmp.Or(b.Severity.Rank()-a.Severity.Rank(), a.Expires.Compare(b.Expires), strings.Compare(a.Subject, b.Subject))
		})
		var subjects, summaries, fixes []string
		for _, f := range group {
			subjects, summaries = append(subjects, f.Subject), append(summaries, f.Summary)
			if !slices.Contains(fixes, f.Fix) {
				fixes = append(fixes, f.Fix)
			}
		}
		n := model.Notification{
			ID: rand.Text(), At: now, Kind: model.FleetWarning, Code: code, Subject: joinSome(subjects, ", "), Summary: joinSome(summaries, "; "),
			Cause: group[0].Evidence, Fix: joinSome(fixes, "; also: "), Link: "/console/",
		}
		if ended {
			n.Kind, n.Cause, n.Fix = model.FleetMended, "", ""
		} else if group[0].Severity == health.SeverityFailure {
			n.Kind = model.FleetFailing
		}
		all = append(all, n)
	}
	return all
}

func joinSome(texts []string, separator string) string {
	const most = 20
	if len(texts) > most {
		texts = append(texts[:most], fmt.Sprintf("and %d more", len(texts)-most))
	}
	return strings.Join(texts, separator)
}

// storable shortens a finding's texts, and removes the bytes that PostgreSQL refuses. Evidence can quote any program's output.
func storable(f health.Finding) health.Finding {
	for _, text := range []*string{&f.Code, &f.Subject, &f.Summary, &f.Evidence, &f.Fix} {
		*text = store.Text(*text, maxDetail)
	}
	return f
}
