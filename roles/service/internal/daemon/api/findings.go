// What doctor and the alerts learn about services. Any daemon reads it from PostgreSQL.

package api

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// The codes of the findings.
const (
	CodeCrashing    = "FY-SVC-020"
	CodeNotSwitched = "FY-SVC-021"
	CodeHolds       = "FY-SVC-022"
	CodeAbsent      = "FY-SVC-023"
	CodeWaiting     = "FY-SVC-024"
	CodeBehind      = "FY-SVC-025"
	CodeTroubled    = "FY-SVC-026"
	CodeInactive    = "FY-SVC-027"
	CodeTask        = "FY-SVC-040"
)

// patience is how long a host may be absent or outdated, or a rollout may wait, before doctor reports it.
const patience = 30 * time.Second

var kinds = append([]health.Finding{
	{Code: CodeDown, Severity: health.SeverityFailure, Summary: "live environments without a host", Fix: "forgeyard env status"},
	{Code: CodeDiskFull, Severity: health.SeverityFailure, Summary: "full disks of hosts", Fix: "free space on the host"},
	{Code: CodeDiskLow, Severity: health.SeverityWarning, Summary: "disks of hosts that are nearly full", Fix: "free space on the host"},
	{Code: CodeCrashing, Severity: health.SeverityFailure, Summary: "services that crash or are unhealthy", Fix: "forgeyard env logs"},
	{Code: CodeNotSwitched, Severity: health.SeverityFailure, Summary: "hosts that do not serve what is live", Fix: "forgeyard env status"},
	{
		Code: CodeHolds, Severity: health.SeverityFailure, Summary: "hosts that run a revision which the database lacks",
		Fix: "choose what is to run: forgeyard env deploy",
	},
	{Code: CodeAbsent, Severity: health.SeverityWarning, Summary: "absent hosts of a service", Fix: "forgeyard env status"},
	{Code: CodeWaiting, Severity: health.SeverityWarning, Summary: "rollouts that cannot begin", Fix: "forgeyard env status"},
	{Code: CodeBehind, Severity: health.SeverityWarning, Summary: "environments that are behind their channel", Fix: "forgeyard env status"},
	{Code: CodeTroubled, Severity: health.SeverityWarning, Summary: "hosts that serve what is live, and have a problem", Fix: "forgeyard env status"},
	{Code: CodeTask, Severity: health.SeverityWarning, Summary: "tasks whose last start failed, or was lost or missed", Fix: "forgeyard env tasks"},
	{Code: CodeDomainFailing, Severity: health.SeverityFailure, Summary: "domains whose visitors get an error", Fix: "forgeyard env status"},
	{Code: CodeDomainWarning, Severity: health.SeverityWarning, Summary: "certificates that expire soon or cannot be renewed", Fix: "forgeyard env status"},
}, dataKinds...)

// problem is one case of a finding.
type problem struct {
	subject, detail string // the subject is an environment, or the host of a disk
	recovered       bool   // a finding with only such cases is a warning
}

// problems returns the cases by the code of their finding.
func problems(s record.Snapshot) map[string][]problem {
	found := map[string][]problem{}
	add := func(code, subject, format string, args ...any) {
		found[code] = append(found[code], problem{subject: subject, detail: fmt.Sprintf(format, args...)})
	}
	domainProblems(s, add)
	dataProblems(s, add)
	diskProblems(s, add)
	var recovered []problem
	for _, stray := range s.Strays {
		if r := stray.Report; r.Serving != "" {
			add(CodeHolds, r.Environment, "%s runs %s, and the database does not have the environment", stray.Host, r.Version)
		}
	}
	for _, e := range s.Environments {
		if why := whyDown(s, e); why != "" {
			add(CodeDown, e.Name, "%s", why)
		}
		for _, r := range e.Waiting {
			if r.Progress.Reason != "" && s.Now.Sub(r.RequestedAt) > patience {
				add(CodeWaiting, e.Name, "%s", r.Progress.Reason)
			}
		}
		if _, behind := e.Course(s.Now); behind != "" && (e.Channel != "" || s.Now.Sub(e.SetAt) > patience) {
			add(CodeBehind, e.Name, "%s", behind)
		}
		for _, t := range e.Schedules {
			if t.Last != nil && t.Last.State != model.CommandSucceeded {
				add(CodeTask, e.Name, "%s: %s: %s", t.Task, t.Last.State, t.Last.Reason)
			}
		}
		quiet := e.Running == nil || e.Live != nil && e.Running.Ordinal < e.Live.Ordinal
		settled := e.Live != nil && quiet && s.Now.Sub(*e.Live.FinishedAt) > patience
		for _, h := range s.Hosts {
			r, member := e.Reports[h.Name], !e.Deleted && e.Member(h)
			_, restarts := r.MostRestarted()
			switch {
			case e.Holds(r) && (e.Selects(h.Name) || e.Orders[h.Name].Host != ""):
				add(CodeHolds, e.Name, "%s runs %s", h.Name, cmp.Or(r.Version, "nothing"))
			case !member:
				if _, ordered := e.Orders[h.Name]; !ordered && h.Present && r.Serving != "" { // no rollout reaches it
					add(CodeNotSwitched, e.Name, "%s serves %s without the environment's labels, as after host remove or a restore", h.Name, r.Version)
				}
			case !h.Present:
				if e.Serves() && (h.LastSeen == nil || s.Now.Sub(*h.LastSeen) > patience) {
					add(CodeAbsent, e.Name, "%s: %s", h.Name, cmp.Or(h.KeeperError, "not connected"))
				}
			case r.Serving != e.Live.Instance && (settled || r.GaveUp && quiet):
				add(CodeNotSwitched, e.Name, "%s serves %s: %s", h.Name, cmp.Or(r.Version, "nothing"),
					cmp.Or(s.Incapable([]string{h.Name}, e.Live.Needs()), r.Rejected, r.Problem, "it is converging"))
			case r.WatchFailure != "" && r.Restarts == 0 && r.Healthy:
				add(CodeTroubled, e.Name, "%s: %s has failed its watch, with nothing to switch back to: %s", h.Name, r.Version, r.WatchFailure)
			case r.Serving != "" && (restarts >= wire.CrashLimit || !r.Healthy && (r.Restarts > 0 || r.Problem != "")):
				add(CodeCrashing, e.Name, "%s: restarts within ten minutes: %d; %s", h.Name, r.Restarts, cmp.Or(r.Problem, "it is healthy now"))
			case strings.Contains(r.Warning, wire.SharedUser):
				add(CodeTroubled, e.Name, "%s: %s", h.Name, r.Warning[strings.Index(r.Warning, wire.SharedUser):])
			case strings.Contains(r.Warning, wire.FewUsers):
				add(CodeTroubled, e.Name, "%s: %s", h.Name, r.Warning[strings.Index(r.Warning, wire.FewUsers):])
			case r.Problem != "" && settled:
				add(CodeTroubled, e.Name, "%s: %s", h.Name, r.Problem)
			case r.Serving != "" && r.Restarts > 0:
				recovered = append(recovered, problem{e.Name, fmt.Sprintf("%s: restarts within ten minutes: %d; it is healthy now", h.Name, r.Restarts), true})
			}
		}
	}
	found[CodeCrashing] = append(found[CodeCrashing], recovered...) // after the failures, because the first case is the evidence
	return found
}

// state reads all environments. A database that does not answer has a finding of its own.
func (a API) state(ctx context.Context) (s record.Snapshot, ok bool) {
	if writable, _ := a.Store.Writable(); !writable || a.View().Feature < fsm.Feature3 {
		return s, false
	}
	s, err := a.read(ctx, "")
	return s, err == nil
}

// inactiveFeatures finds work that the database has and that the feature version does not allow, as after a recovery from the database alone.
func (a API) inactiveFeatures(ctx context.Context) []health.Finding {
	active := a.View().Feature
	if writable, _ := a.Store.Writable(); !writable || active >= fsm.Feature4 {
		return nil
	}
	var environments, tasks, domains int
	const countSQL = `SELECT (SELECT count(*) FROM forge.environments WHERE NOT deleted), (SELECT count(*) FROM forge.task_schedules),
	                         (SELECT count(*) FROM forge.domains WHERE tls = 'auto')`
	if err := a.Store.QueryRow(ctx, countSQL).Scan(&environments, &tasks, &domains); err != nil {
		return nil // a database that does not answer has a finding of its own
	}
	if tasks+domains == 0 && (environments == 0 || active >= fsm.Feature3) {
		return nil
	}
	return []health.Finding{{
		Code: CodeInactive, Severity: health.SeverityFailure, Fix: "forgeyard cluster activate",
		Summary:  fmt.Sprintf("feature version %d is active, so rollouts, scheduled tasks and the renewal of certificates have stopped", active),
		Evidence: fmt.Sprintf("environments: %d; tasks: %d; domains with tls: auto: %d", environments, tasks, domains),
	}}
}

// Findings lists what keeps hosts from serving what is live.
func (a API) Findings(ctx context.Context) (found []health.Finding) {
	found = a.inactiveFeatures(ctx)
	s, ok := a.state(ctx)
	if !ok {
		return found
	}
	all := problems(s)
	for _, f := range kinds {
		if cases := all[f.Code]; cases != nil {
			first := cases[0]
			if first.recovered {
				f.Severity, f.Summary = health.SeverityWarning, "services that were restarted, and are healthy again"
			}
			f.Summary = fmt.Sprintf("%s: %d", f.Summary, len(cases))
			f.Evidence = fmt.Sprintf("%s: %.300s", first.subject, first.detail)
			f.Fix += " " + first.subject
			found = append(found, f)
		}
	}
	return append(found, a.dockerFindings(ctx)...)
}

var (
	hostsMetric = prometheus.NewDesc("forgeyard_service_hosts", "Hosts of services, by whether they are present; only on the coordinator.",
		[]string{"present"}, nil)
	problemsMetric = prometheus.NewDesc("forgeyard_service_problems",
		"Cases of each finding about services, by its code; only on the coordinator.", []string{"code"}, nil)
)

// Gauges reads the metrics from PostgreSQL at a scrape of the daemon self, if that owns the role.
type Gauges struct {
	API
	Self fsm.NodeID
}

// Describe implements prometheus.Collector.
func (Gauges) Describe(out chan<- *prometheus.Desc) {
	out <- hostsMetric
	out <- problemsMetric
	out <- expiryMetric
	out <- diskFreeMetric
	out <- diskSizeMetric
}

// Collect implements prometheus.Collector.
func (g Gauges) Collect(out chan<- prometheus.Metric) {
	if g.View().Role(fsm.DeploymentCoordinator).Owner != g.Self {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	s, ok := g.state(ctx)
	if !ok {
		return
	}
	collectExpiry(s, out)
	collectDisks(s, out)
	all, present := problems(s), 0
	for _, f := range kinds {
		out <- prometheus.MustNewConstMetric(problemsMetric, prometheus.GaugeValue, float64(len(all[f.Code])), f.Code)
	}
	for _, h := range s.Hosts {
		if h.Present {
			present++
		}
	}
	out <- prometheus.MustNewConstMetric(hostsMetric, prometheus.GaugeValue, float64(present), "true")
	out <- prometheus.MustNewConstMetric(hostsMetric, prometheus.GaugeValue, float64(len(s.Hosts)-present), "false")
}
