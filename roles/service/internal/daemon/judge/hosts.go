// This file finds the problems of each host of an environment.

package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (p Place) judgeHosts(j *Judgement) {
	for _, h := range p.Hosts {
		if problem := p.hostProblem(h); problem.Code != "" {
			problem.About = h.Name
			j.add(problem)
		}
		for _, kept := range p.KeptRules(h.Name) {
			state, fix := kept.Explain(p.Name)
			j.add(Problem{Code: CodeTroubled, About: h.Name, Detail: state, Fix: fix})
		}
		if h.Present || !p.live() || !p.Member(h) {
			continue
		}
		absent := Problem{Code: CodeAbsent, About: h.Name, Detail: describeAbsent(h), Recent: p.justLeft(h)}
		// Raise an alarm for an absent host only if it has run the environment, because a host can be labelled before it is installed.
		// Taking part in the live rollout counts as having run it. Such a host may have gone down before sending its first report.
		leftOut := slices.Contains(p.Live.Progress.Absent, h.Name) && h.LastSeen != nil && h.LastSeen.After(p.Live.RequestedAt)
		if ranHere := p.Reports[h.Name].Serving != "" || slices.Contains(p.Live.Progress.Hosts, h.Name) || leftOut; ranHere {
			absent.Topic = TopicHosts
		}
		j.add(absent)
	}
}

// CodeOutdatedKeeper is the code of doctor's finding about a keeper that is too old to get orders.
const CodeOutdatedKeeper = "FY-SVC-079"

// OutdatedKeepers returns a finding that names the connected hosts whose keeper is too old, whatever they serve.
func OutdatedKeepers(s record.Snapshot) []health.Finding {
	var names []string
	for _, h := range s.Hosts {
		if h.Node != "" && h.HasOutdatedKeeper() {
			names = append(names, h.Name)
		}
	}
	if names == nil {
		return nil
	}
	return []health.Finding{{
		Code: CodeOutdatedKeeper, Severity: health.SeverityFailure,
		Summary: "these hosts get no orders, because their keeper is too old: " + strings.Join(names, ", "),
		Fix:     "replace the keepers: forgeyard fleet upgrade BINARY --restart-keepers",
	}}
}

func describeAbsent(h model.Host) string {
	if h.KeeperError != "" {
		return h.Name + " is absent: " + h.KeeperError
	}
	return h.Name + " is absent"
}

// justLeft reports whether a host disconnected so recently that it may just be reconnecting to another daemon.
func (p Place) justLeft(h model.Host) bool {
	return h.LastSeen != nil && p.Now.Sub(*h.LastSeen).Abs() <= patience
}

// quiet returns true unless a rollout in progress is about to replace the live one.
func (p Place) quiet() bool {
	return p.Running == nil || p.Live != nil && p.Running.Ordinal < p.Live.Ordinal
}

// settled reports whether the hosts have had enough time to start serving the live revision.
func (p Place) settled() bool {
	return p.Live != nil && p.quiet() && p.Now.Sub(*p.Live.FinishedAt).Abs() > patience
}

// hostProblem returns the worst problem in a host's report, or the zero value.
func (p Place) hostProblem(h model.Host) Problem {
	r := p.Reports[h.Name]
	_, ordered := p.Orders[h.Name]
	switch {
	case p.Holds(r) && (p.Selects(h.Name) || ordered):
		return serviceFailure(CodeHolds, "%s runs %s, from a rollout that the database lacks", h.Name, cmp.Or(r.Version, "nothing"))
	case !h.Present:
	case p.Deleted || !p.Member(h):
		if !ordered && r.Serving != "" { // The host still runs the service, but gets no orders for this environment, so no rollout can update it.
			return serviceFailure(CodeNotSwitched, "%s serves %s without the environment's labels, as after host remove or a restore", h.Name, r.Version)
		}
	case r.Serving == "" && p.Serves() && p.Awaited.Has(p.Name):
		return Problem{Code: CodeNotSwitched, Detail: h.Name + " waits: " + p.Awaited.Obstacle(p.Name)}
	case r.Serving != p.Live.Instance && p.isCatchingUp(h.Name):
		if p.settled() {
			return Problem{Code: CodeNotSwitched, Recent: true, Detail: fmt.Sprintf("%s is downloading or starting %s", h.Name, p.Live.Revision.Version)}
		}
		return p.processProblem(h.Name, r)
	case r.Serving != p.Live.Instance && (p.settled() || r.GaveUp && p.quiet()):
		return serviceFailure(CodeNotSwitched, "%s serves %s: %s", h.Name, cmp.Or(r.Version, "nothing"),
			cmp.Or(p.Incapable([]string{h.Name}, p.Live.Needs()), r.Rejected, r.Problem,
				"it is still switching to the live revision"))
	default:
		return p.processProblem(h.Name, r)
	}
	return Problem{}
}

// isCatchingUp reports whether a host that is new, or has returned, is still switching to the live revision without any failure.
func (p Place) isCatchingUp(host string) bool {
	r, order := p.Reports[host], p.Orders[host]
	isNew := r.Number == 0 && r.Serving == "" && r.Problem == "" && (order.StampedAt.IsZero() || p.Now.Sub(order.StampedAt).Abs() <= patience)
	return (r.CatchingUp || isNew) && p.Incapable([]string{host}, p.Live.Needs()) == ""
}

func (p Place) processProblem(host string, r wire.Report) Problem {
	troubled := func(detail string) Problem { return Problem{Code: CodeTroubled, Detail: host + ": " + detail} }
	serious, warned := r.WarningOf(wire.WarnBlocked, wire.WarnSharedUser, wire.WarnFewUsers)
	switch process, restarts := r.MostRestarted(); {
	case r.WatchFailure != "" && r.Restarts == 0 && r.Healthy:
		return troubled(r.Version + " has failed its watch period, with no earlier version to switch back to: " + r.WatchFailure)
	case r.Serving != "" && restarts >= wire.CrashLimit:
		return serviceFailure(CodeCrashing, "%s was restarted %d times within ten minutes on %s: %s", process, restarts, host, r.Problem)
	case r.Serving != "" && isUnhealthy(r):
		return serviceFailure(CodeCrashing, "it is not healthy on %s: %s", host, r.Problem)
	case warned:
		return troubled(serious)
	case r.Problem != "" && p.settled():
		return troubled(r.Problem)
	case r.Serving != "" && r.Restarts > 0:
		return Problem{Code: CodeCrashing, Recovered: true, Detail: fmt.Sprintf("%s: restarts within ten minutes: %d; it is healthy now", host, r.Restarts)}
	}
	return Problem{}
}

// isUnhealthy reports whether a process has failed. A process that is starting for the first time does not count.
func isUnhealthy(r wire.Report) bool { return !r.Healthy && (r.Restarts > 0 || r.Problem != "") }

func serviceFailure(code, format string, args ...any) Problem {
	return Problem{Code: code, Topic: TopicService, Detail: strings.TrimSuffix(fmt.Sprintf(format, args...), ": ")}
}

// members returns the hosts that should run the live revision.
func (p Place) members() (hosts []model.Host) {
	for _, h := range p.Hosts {
		if p.Member(h) {
			hosts = append(hosts, h)
		}
	}
	return hosts
}
