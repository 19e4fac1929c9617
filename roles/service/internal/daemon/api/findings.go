// This file provides the findings and metrics about services, for doctor and the alerts. Any daemon can read them from
// PostgreSQL.

package api

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// readWithErrors reads all environments, and the request counts of those that had errors.
func (a API) readWithErrors(ctx context.Context) (s record.Snapshot, counts []record.RequestCount, err error) {
	if s, err = a.read(ctx, ""); err != nil || len(s.Environments) == 0 {
		return s, nil, err
	}
	err = a.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &counts, record.ErringCountsSQL) })
	return s, counts, err
}

// state reads all environments and evaluates their health. The result ok is false if the database is
// unavailable. A separate doctor check reports that.
func (a API) state(ctx context.Context) (s record.Snapshot, problems judge.Summary, ok bool) {
	if writable, _ := a.Store.Writable(); !writable {
		return s, nil, false
	}
	s, counts, err := a.readWithErrors(ctx)
	if err != nil {
		return s, nil, false
	}
	s.Environments = slices.DeleteFunc(s.Environments, func(e *record.Environment) bool {
		return e.Settings.Preview != nil && !e.Deleted // Its failures are those of a branch.
	})
	problems = judge.Summarize(s, counts)
	if a.Console != "" {
		problems = problems.WithConsole(a.consoleState(s))
	}
	return s, problems, true
}

// Findings lists the problems that prevent hosts from serving the live revisions.
func (a API) Findings(ctx context.Context) (found []health.Finding) {
	s, problems, ok := a.state(ctx)
	if !ok {
		return nil
	}
	found = append(judge.OutdatedKeepers(s), a.passingFindings(ctx, s)...)
	// Report single points of failure only with three or more daemons. A smaller fleet is not meant to survive the loss of a machine.
	if len(a.View().Members) >= 3 {
		found = append(found, judge.SinglePoints(s)...)
	}
	found = slices.Concat(found, a.leakFindings(ctx), judge.Unerased(s), a.leftByCopies(ctx, s))
	found = slices.Concat(found, problems.Findings(), judge.Migrations(s), judge.Unproven(s), judge.Repositories(s))
	return append(found, a.dockerFindings(ctx)...)
}

// Placement reads where the services run.
func (a API) Placement(ctx context.Context) (diagnosis.Placement, error) {
	s, err := a.read(ctx, "")
	if err != nil {
		return diagnosis.Placement{}, err
	}
	p := diagnosis.Placement{Hosts: map[string]string{}, Without: func(lost []string) []diagnosis.EnvironmentEffect { return judge.Without(s, lost) }}
	for _, h := range s.Hosts {
		p.Hosts[h.Name] = ""
		if h.Present {
			p.Present = append(p.Present, h.Name)
		}
		for _, d := range h.Disks {
			// Omit the disks if there are no environments. The coordinator is then idle, and sends no notifications about them.
			if len(s.Environments) > 0 {
				p.Disks = append(p.Disks, diagnosis.HostDisk{Host: h.Name, ID: d.ID, Size: uint64(d.Size), Free: uint64(d.Free), Low: d.Low()})
			}
		}
		if address := wire.PrivateAddressOf(h); address != model.LocalAddress {
			p.Hosts[h.Name] = address
		}
	}
	if s.AnyUnknown() {
		return p, errors.New(record.WhyUnknown)
	}
	return p, requireReadable(ctx, s, "")
}

var (
	hostsMetric = prometheus.NewDesc("forgeyard_service_hosts", "Hosts of services, by whether they are present; only on the coordinator.",
		[]string{"present"}, nil)
	problemsMetric = prometheus.NewDesc("forgeyard_service_problems",
		"Number of current problems of services, by the code of their finding; only on the coordinator.", []string{"code"}, nil)
)

// Gauges collects metrics by querying PostgreSQL at each scrape. It does so only while this daemon, identified by Self, owns the coordinator role.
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
	out <- logSafeMetric
	out <- logOldestMetric
	out <- drillTimeMetric
	out <- drillDurationMetric
	describeUsage(out)
}

// Collect implements prometheus.Collector.
func (g Gauges) Collect(out chan<- prometheus.Metric) {
	if g.View().Role(fsm.DeploymentCoordinator).Owner != g.Self {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
	defer cancel()
	s, problems, ok := g.state(ctx)
	if !ok {
		return
	}
	collectExpiry(s, out)
	collectDisks(s, out)
	collectDrills(s, out)
	g.collectLogs(ctx, s, out)
	collectUsage(s, out)
	present := 0
	for code, cases := range problems.Counts() {
		out <- prometheus.MustNewConstMetric(problemsMetric, prometheus.GaugeValue, float64(cases), code)
	}
	for _, h := range s.Hosts {
		if h.Present {
			present++
		}
	}
	out <- prometheus.MustNewConstMetric(hostsMetric, prometheus.GaugeValue, float64(present), "true")
	out <- prometheus.MustNewConstMetric(hostsMetric, prometheus.GaugeValue, float64(len(s.Hosts)-present), "false")
}

var (
	diskFreeMetric = prometheus.NewDesc("forgeyard_service_disk_free_bytes",
		"Free space of each file system that holds a host's folder, images or volumes; only on the coordinator.", []string{"host", "path"}, nil)
	diskSizeMetric = prometheus.NewDesc("forgeyard_service_disk_size_bytes",
		"Size of each file system that holds a host's folder, images or volumes; only on the coordinator.", []string{"host", "path"}, nil)
)

func collectDisks(s record.Snapshot, out chan<- prometheus.Metric) {
	for _, h := range s.Hosts {
		for _, d := range h.Disks {
			out <- prometheus.MustNewConstMetric(diskFreeMetric, prometheus.GaugeValue, float64(d.Free), h.Name, d.Path)
			out <- prometheus.MustNewConstMetric(diskSizeMetric, prometheus.GaugeValue, float64(d.Size), h.Name, d.Path)
		}
	}
}

func (a API) leftByCopies(ctx context.Context, s record.Snapshot) []health.Finding {
	const deletedSQL = `SELECT name FROM forge.environments WHERE deleted AND settings ? 'copy_of'`
	var deleted []string
	if err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Column(b, &deleted, deletedSQL) }); err != nil {
		a.Logger.Warn("cannot read which copies were deleted", "err", err)
	}
	return judge.LeftByCopies(s, deleted)
}
