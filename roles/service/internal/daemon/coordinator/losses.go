// This file reports a lost host once, however many environments it affects. Each environment keeps its own alarm, but
// the alarms that change together share a notification, and the failures that follow from the loss wait until its end.

package coordinator

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// longestRecovery is how long the end of an environment's alarm waits for the others that have lost the same host.
const longestRecovery = 15 * time.Minute

// lostHosts lists the hosts whose absence an alarm reports, or has reported.
func (a alarm) lostHosts() (hosts []string) {
	causes := slices.Clone(a.told)
	for _, p := range a.problems {
		causes = append(causes, causeOf(p))
	}
	for _, cause := range causes {
		if host, isAbsent := strings.CutPrefix(cause, judge.CodeAbsent+":"); isAbsent && a.topic == judge.TopicHosts {
			hosts = append(hosts, host)
		}
	}
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

func (a alarm) sharesLossWith(other alarm) bool {
	theirs := other.lostHosts()
	return slices.ContainsFunc(a.lostHosts(), func(host string) bool { return slices.Contains(theirs, host) })
}

// isDownWithItsHost reports whether an environment is down, and has not served since it lost a host.
func (a alarm) isDownWithItsHost() bool {
	wasDown := slices.Contains(a.told, causeDown) || len(a.problems) > 0 && a.problems[0].Down
	return wasDown && a.State == model.Down && a.lostHosts() != nil
}

// markLosses notes on each alarm how it depends on the lost hosts of other alarms.
func markLosses(all map[string]alarm) {
	var losses []alarm
	down := map[string]bool{}
	for _, a := range all {
		if a.lostHosts() != nil {
			losses, down[a.Name] = append(losses, a), a.isDownWithItsHost()
		}
	}
	for subject, a := range all {
		switch a.topic {
		case judge.TopicHosts:
			for _, other := range losses {
				if other.Name != a.Name && a.sharesLossWith(other) {
					a.fellows = append(a.fellows, other.AlarmKey(judge.TopicHosts))
				}
			}
		case judge.TopicService, judge.TopicBackup, judge.TopicDrill:
			a.followsFromLoss = down[a.Name] || a.topic == judge.TopicService && a.usesAny(down)
		}
		all[subject] = a
	}
}

func (a alarm) usesAny(names map[string]bool) bool {
	if a.Environment == nil {
		return false
	}
	used := slices.Collect(maps.Values(a.Environment.Settings.Uses))
	return slices.ContainsFunc(used, func(name string) bool { return names[name] })
}

// awaitsFellows reports whether the end of an alarm must wait, because an environment that has lost the same host is
// still down, or has only just recovered.
func (a *alarms) awaitsFellows(all map[string]alarm, subject string, now time.Time) bool {
	since, closing := a.since[change{subject, closes}]
	if !closing || all[subject].fellows == nil || now.Sub(since) >= longestRecovery {
		return false
	}
	isRecovering := func(subject string) bool {
		since, closing := a.since[change{subject, closes}]
		return all[subject].State == model.Down || closing && now.Sub(since) < newsAfter
	}
	return isRecovering(subject) || slices.ContainsFunc(all[subject].fellows, isRecovering)
}

// messagesFor returns the notifications for alarms that have news.
func messagesFor(news []alarm, s record.Snapshot, members []fsm.Member) (messages []message) {
	for len(news) > 0 {
		first, group := news[0], []alarm{news[0]}
		news = slices.DeleteFunc(slices.Clone(news[1:]), func(a alarm) bool {
			isAlike := a.sharesLossWith(first) && (len(a.problems) == 0) == (len(first.problems) == 0)
			if isAlike {
				group = append(group, a)
			}
			return isAlike
		})
		m := first.message(s)
		if first.fellows != nil {
			m = messageAboutLoss(group, s)
		}
		if replace := adviseReplacement(first.lostHosts(), s, members); m.Kind == hostLost && replace != "" {
			m.Fix = replace
		}
		messages = append(messages, m)
	}
	return messages
}

// messageAboutLoss is like alarm.message for a host of several environments.
// Its subject is one that is down, if there is one.
func messageAboutLoss(group []alarm, s record.Snapshot) message {
	var names, hosts, down, serving, restored []string
	leading := group[0]
	for _, a := range group {
		names, hosts = append(names, a.Name), append(hosts, a.lostHosts()...)
		switch {
		case a.State != model.Down:
			serving = append(serving, a.Name)
		case down == nil:
			leading = a
			fallthrough
		default:
			down = append(down, a.Name)
		}
		if slices.Contains(a.told, causeDown) && a.Environment.Live.Action == model.Restore {
			restored = append(restored, a.Name)
		}
	}
	slices.Sort(hosts)
	m := leading.message(s)
	m.Host, m.Environments = strings.Join(slices.Compact(hosts), ", "), names
	var parts []string
	add := func(label string, names []string) {
		if names != nil {
			parts = append(parts, label+": "+record.Names(names))
		}
	}
	add("down", down)
	if m.Kind == hostLost {
		add("running on other hosts", serving)
	} else {
		add("running", serving)
		add("restored from a backup", restored)
		if m.Cause != "" {
			parts = append(parts, m.Cause)
		}
	}
	m.Cause = strings.Join(parts, "; ")
	return m
}

// adviseReplacement returns the advice for an absent host that is one of a fleet's three or five machines, or "".
func adviseReplacement(hosts []string, s record.Snapshot, members []fsm.Member) string {
	members = slices.DeleteFunc(slices.Clone(members), func(m fsm.Member) bool { return m.State == fsm.Removed })
	for _, m := range members {
		// A host stays linked to a daemon that has died with it, so only a keeper's error shows that its link lives.
		h := s.Host(m.Name)
		isSilent := !h.Present && (h.Node == "" || h.KeeperError == "")
		if len(members) > 2 && slices.Contains(hosts, m.Name) && isSilent {
			return fmt.Sprintf("switch %s on again; if it is lost, give its name to an empty machine, "+
				"and run: forgeyard fleet replace %[1]s", m.Name)
		}
	}
	return ""
}
