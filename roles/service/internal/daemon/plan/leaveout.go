// This file excludes disconnected hosts from a running rollout, and from the watch period that follows it. It moves such a host from Progress.Hosts
// to Progress.Absent. That is enough, because channel gates, the CLI and the tracking of watch failures all rely on those two lists.

package plan

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// silentAfter is how long a host may go unseen before it counts as silent. It is twice the interval at which a daemon records that it still sees a host.
	silentAfter = 6 * time.Second
	// watchPatience is how long the coordinator waits for an absent host after the watch period ends. The host may only be reconnecting to another daemon.
	watchPatience = 10 * time.Second
	// healthPatience applies to a host that has completed a rollout's watch period but is unhealthy. The
	// coordinator waits this long for it to recover, and then counts it as passed anyway.
	healthPatience = 2 * time.Minute
)

// isSilent reports whether a host has not been seen by any daemon for silentAfter. A host that loses
// power is silent some seconds before it counts as absent.
func (p *Planner) isSilent(host string) bool {
	seen := p.hosts[host].LastSeen
	return seen != nil && p.age(*seen) > silentAfter
}

// isSilentCanary reports whether the rollout's i-th host is a canary that stopped responding after it was told to start the candidate.
// The candidate may have taken the host down. So the rollout waits for the host to return, and reverts if the host is declared lost.
func (p *Planner) isSilentCanary(r *record.Rollout, i int) bool {
	return r.Restore == nil && i < min(r.Progress.Applying, max(1, r.Policy.Canary)) && p.isSilent(r.Progress.Hosts[i])
}

// mayHarmNextCanary reports whether an automatic retry is unsafe after a rollout's canary host was lost.
// The new revision may have crashed that host, and could crash the next canary too. It returns false if all
// hosts are silent or failing, because that points to a problem with the daemons or the database instead.
func (p *Planner) mayHarmNextCanary(r *record.Rollout) bool {
	intact := func(host string) bool { return !p.isSilent(host) && p.Reports[host].Failure == "" }
	return r.Policy.Absent > 0 && slices.ContainsFunc(r.Progress.Hosts, intact)
}

// stoppingBeforeStart returns one of the rollout's hosts that is shutting down. It returns "" if there
// is none, or if the rollout has already run a command.
func (p *Planner) stoppingBeforeStart(r *record.Rollout) string {
	i := slices.IndexFunc(r.Progress.Hosts, func(host string) bool { return p.hosts[host].Stopping })
	if i < 0 || !hasRunNothing(r) {
		return ""
	}
	return r.Progress.Hosts[i]
}

// leaveOut removes unresponsive or stopping hosts from the rollout and marks them as absent, if the rollout's
// policy allows that many. It reports whether it removed any. It never removes an unresponsive canary host. Nor
// does it remove the host that runs the `before` command, because that command's progress would be unknown.
func (p *rolloutPlanner) leaveOut(r *record.Rollout) bool {
	if r.Restore != nil || p.age(p.term.Since) < reconnectTime {
		return false
	}
	// The first `required` hosts cannot be skipped.
	required := 0
	if r.Progress.Phase == model.Before {
		required = 1
	}
	var staying, leaving []string
	lostApplying := 0
	for i, host := range r.Progress.Hosts {
		switch {
		case !p.isSilent(host) && !p.hosts[host].Stopping:
			staying = append(staying, host)
		case i < required, p.isSilentCanary(r, i):
			return false
		default:
			leaving = append(leaving, host)
			if i < r.Progress.Applying {
				lostApplying++
			}
		}
	}
	absent := slices.Concat(r.Progress.Absent, leaving)
	allowed := len(staying) > 0 && len(absent) <= r.Policy.Absent
	if leaving == nil || !allowed || p.snapshot.Unplaced(staying, r.Revision.Service) != "" {
		return false
	}
	r.Progress.Hosts, r.Progress.Absent = staying, absent
	r.Progress.Applying -= lostApplying
	if phase := r.Progress.Phase; lostApplying > 0 && (phase == model.Canary || phase == model.Soak) {
		startCanaries(p.Planner, r) // A canary host has dropped out of the rollout. Make the next host a canary, and restart the soak period.
		p.enter(r, model.Canary)
	} else {
		p.store(r)
	}
	return true
}

// leaveOutOfWatch lets the live rollout's watch period finish without the disconnected hosts. All other hosts must have passed
// it, and the rollout's policy must allow that many absent hosts. It returns the updated rollout, or nil if nothing changes.
func (p *Planner) leaveOutOfWatch() *record.Rollout {
	live := p.Live
	if !p.Serves() || live.Wins() || live.FinishedAt == nil || len(live.Progress.Absent) >= live.Policy.Absent {
		return nil
	}
	overdue := p.age(*live.FinishedAt) - live.Policy.WatchTime()
	if overdue < watchPatience || p.age(p.term.Since) < reconnectTime {
		return nil
	}
	var awaited []string
	anyPassed := false
	for _, host := range live.Progress.Hosts {
		r := p.Reports[host]
		finished := r.Decision == live.ID && !r.Watching
		healthy := r.Serving == live.Instance && r.Healthy && !r.Switching
		switch h := p.hosts[host]; {
		case r.Decision == live.ID && (r.Rejected != "" || r.WatchFailure != ""):
			return nil
		case !p.Member(h): // The host was removed, or has lost the environment's labels.
		case finished && (healthy || overdue > healthPatience):
			anyPassed = true
		case h.Present || !p.isSilent(host):
			return nil
		default:
			awaited = append(awaited, host)
		}
	}
	if awaited == nil || !anyPassed || len(live.Progress.Absent)+len(awaited) > live.Policy.Absent {
		return nil
	}
	next := *live
	next.Progress.Hosts = slices.DeleteFunc(slices.Clone(live.Progress.Hosts), func(host string) bool { return slices.Contains(awaited, host) })
	next.Progress.Absent = slices.Concat(live.Progress.Absent, awaited)
	return &next
}

// isLeftOut reports whether the live rollout skipped the host. A skipped host switches to the live
// revision later, and the result of its watch period is ignored.
func (p *Planner) isLeftOut(host string) bool {
	return p.Live != nil && slices.Contains(p.Live.Progress.Absent, host)
}
