// This file decides whether a live environment serves its users: by its hosts' reports, and by the outcome of its
// requests.

package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (p Place) judgeAvailability(j *Judgement) {
	j.State = model.Healthy
	j.Changing = p.Running != nil
	var present []string
	var absent []model.Host
	for _, h := range p.members() {
		r := p.Reports[h.Name]
		current := r.Decision == p.Live.ID && r.Serving == p.Live.Instance && !r.Switching
		if !h.Present || !current || !r.Healthy {
			j.State = model.Degraded
		}
		if !h.Present {
			absent = append(absent, h)
			continue
		}
		present = append(present, h.Name)
		j.Changing = j.Changing || r.Watching
		if !current || !r.Healthy || r.Restarts > 0 {
			j.Unsettled[TopicService] = true
		}
	}
	outage := p.outage(present, absent)
	if outage.Detail == "" {
		return
	}
	outage.Code = CodeDown
	outage.Recent = slices.ContainsFunc(absent, p.justLeft)
	j.add(outage)
	j.State = model.Degraded
	if outage.Down {
		j.State = model.Down
		j.Unsettled[TopicService] = true
	}
}

// outage returns a Problem if the service, or one of its processes, is not running on any host. The
// Problem's Detail is "" if there is no such outage.
func (p Place) outage(present []string, absent []model.Host) Problem {
	if len(present) == 0 {
		return Problem{Down: true, Topic: TopicHosts, Detail: p.whyNoHost(absent), Fix: p.regainHost(absent)}
	}
	processes := p.Live.Revision.Service.Processes
	web, hasWeb := processes[model.Web]
	serves := func(host string) bool {
		runsWeb := !hasWeb || len(web.Hosts) == 0 || p.Host(host).Carries(web.Hosts)
		return runsWeb && !p.hasStopped(p.Reports[host])
	}
	down := !slices.ContainsFunc(present, serves)
	if unplaced := p.Unplaced(present, model.Service{Processes: processes}); unplaced != "" {
		return Problem{Down: down, Topic: TopicHosts, Detail: unplaced}
	}
	if !down {
		return Problem{}
	}
	r := p.Reports[present[0]]
	return Problem{
		Down: true, Topic: TopicService, Fix: "forgeyard env logs " + p.Name,
		Detail: fmt.Sprintf("it is healthy on no host; on %s: %s", present[0], cmp.Or(r.Refusal, r.Problem, "it is not running")),
	}
}

// hasStopped reports whether the host that sent r has stopped serving. A host still counts as serving
// if it runs an older version, or if only a worker is down.
func (p Place) hasStopped(r wire.Report) bool {
	if r.Healthy || mainProcessRuns(r.Processes) {
		return false
	}
	return p.settled() || p.quiet() && isUnhealthy(r)
}

// mainProcessRuns reports whether the web process has a healthy copy, given a summary such as "web 1/1, worker 0/2".
// Without a web process, any healthy copy counts.
func mainProcessRuns(processes string) (runs bool) {
	for part := range strings.SplitSeq(processes, ", ") {
		name, copies, ok := strings.Cut(part, " ")
		healthy := ok && !strings.HasPrefix(copies, "0/")
		if name == model.Web {
			return healthy
		}
		runs = runs || healthy
	}
	return runs
}

func (p Place) whyNoHost(absent []model.Host) string {
	const mayServe = "; a host that is only cut off from the fleet may still be serving"
	switch {
	case len(absent) == 0 && p.HasHome():
		return "its home " + p.Home.Host + " was removed, or lacks the environment's labels"
	case len(absent) == 0:
		return "no host has the labels " + strings.Join(p.Live.Selector, ", ")
	case len(absent) == 1 && lacksKeeper(absent[0]):
		return "the keeper on its only host " + absent[0].Name + " does not answer"
	case len(absent) == 1:
		return "its only host " + describeAbsent(absent[0]) + mayServe
	}
	return "all its hosts are absent: " + record.Names(namesOf(absent)) + mayServe
}

// lacksKeeper reports whether a host counts as absent although its link is connected, which means that only its keeper is down.
func lacksKeeper(h model.Host) bool {
	return h.Node != "" && h.KeeperError != "" && !strings.HasPrefix(h.KeeperError, record.CertificateExpired)
}

func namesOf(hosts []model.Host) (names []string) {
	for _, h := range hosts {
		names = append(names, h.Name)
	}
	return names
}

// regainHost returns the advice for an environment whose hosts are all absent. The advised commands mention only hosts that are present.
func (p Place) regainHost(absent []model.Host) string {
	label := func(host string) string {
		return "forgeyard host label " + host + " " + strings.Join(p.Live.Selector, " ")
	}
	if p.Host(p.Home.Host).Present {
		return "give the labels back: " + label(p.Home.Host)
	}
	// If no host has the required labels, the advice uses the placeholder HOST. It suggests no real host,
	// because relabelling one could take it away from another environment.
	target, prepare := "HOST", label("HOST")+", then "
	if waiting, _ := p.Select(p.Live.Selector); len(waiting) > 0 {
		target, prepare = waiting[0], ""
	}
	advice := "use another host: " + label(target)
	if p.Settings.Backup != nil {
		advice = fmt.Sprintf("restore the last backup on another host: %sforgeyard env restore %s --to %s", prepare, p.Name, target)
	} else if p.HasHome() {
		advice = fmt.Sprintf("start on another host without the data, which has no backup: %sforgeyard env home %s %s", prepare, p.Name, target)
	} else if len(p.Live.Revision.Service.Volumes) > 0 {
		advice = "start on another host without the data, which has no backup: " + label(target)
	}
	if len(absent) == 0 {
		return advice
	}
	if i := slices.IndexFunc(absent, lacksKeeper); i >= 0 {
		return "restart the keeper on " + absent[i].Name + ", under systemd with: systemctl restart forgeyard-keeper; if the host is lost, " + advice
	}
	return "bring " + record.Names(namesOf(absent)) + " back; if that is not possible, " + advice
}

// judgeRequests evaluates an environment's rate of failed requests. It does nothing during a rollout and its watch
// period, which check that rate themselves. The threshold for recovering is stricter than the one for failing.
func (p Place) judgeRequests(j *Judgement, counts []record.RequestCount) {
	since := *p.Live.FinishedAt
	if n := p.Newest; n != nil && (n.State == model.Reverted || n.State == model.Failed) && n.FinishedAt.After(since) {
		since = *n.FinishedAt // Ignore request errors from before the failed rollout finished, because its canary may have caused them.
	}
	if since.Sub(p.Now) > time.Minute { // a time in the future means that the clock was wrong
		since = time.Time{}
	}
	requests, errors := latestRequests(counts, since, p.Now)
	if requests >= wire.MinRequests && errors*20 >= requests {
		j.Requests, j.Errors = requests, errors
	}
	switch {
	case j.Changing:
	case p.Now.Sub(since) < time.Minute: // Requests are counted per minute, so a shorter period cannot be evaluated yet.
		j.Unsettled[TopicService] = true
	case requests >= wire.MinRequests && errors*2 > requests:
		j.add(serviceFailure(CodeRequests, "%d of its last %d requests got no answer, or one of 500 or above", errors, requests))
		if j.State != model.Down {
			j.State = model.Failing
		}
	case errors*4 > requests:
		j.Unsettled[TopicService] = true
	}
}

// latestRequests sums the requests and errors of the current and the previous minute. If there are fewer than wire.MinRequests
// requests, it adds earlier minutes until there are enough. It never counts a minute that began before `since`.
func latestRequests(counts []record.RequestCount, since, now time.Time) (requests, errors int64) {
	for _, c := range slices.Backward(counts) {
		if c.Minute.Before(since) || requests >= wire.MinRequests && now.Sub(c.Minute) >= 2*time.Minute {
			break
		}
		requests, errors = requests+c.Requests, errors+c.Errors
	}
	return requests, errors
}
