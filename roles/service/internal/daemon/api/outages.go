// Doctor's findings about environments that no host serves, and about disks that are running out of space.

package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// The codes of the findings.
const (
	CodeDown     = "FY-SVC-028"
	CodeDiskLow  = "FY-SVC-030"
	CodeDiskFull = "FY-SVC-031"
)

// whyDown explains why no host runs a live environment or one of its processes, and returns "" if all of them have a host.
// A host that has just disconnected still counts, because it may be reconnecting to another daemon.
func whyDown(s record.Snapshot, e *record.Environment) string {
	if e.Deleted || !e.Serves() {
		return ""
	}
	var reachable, lost []string
	for _, h := range s.Hosts {
		switch {
		case !e.Member(h):
		case h.Present || h.LastSeen != nil && s.Now.Sub(*h.LastSeen) <= patience:
			reachable = append(reachable, h.Name)
		default:
			lost = append(lost, h.Name)
		}
	}
	if reachable == nil {
		return record.Obstacle(e.Live.Selector, nil, lost, 0)
	}
	return s.Unplaced(reachable, model.Service{Processes: e.Live.Revision.Service.Processes})
}

func diskProblems(s record.Snapshot, add func(code, subject, format string, args ...any)) {
	for _, h := range s.Hosts {
		for _, d := range h.Disks {
			if d.Full() {
				add(CodeDiskFull, h.Name, "%s", d)
			} else if d.Low() {
				add(CodeDiskLow, h.Name, "%s", d)
			}
		}
	}
}

var (
	diskFreeMetric = prometheus.NewDesc("forgeyard_service_disk_free_bytes",
		"Free space of each file system that holds a host's folder, images or volumes; only on the coordinator.", []string{"host", "path"}, nil)
	diskSizeMetric = prometheus.NewDesc("forgeyard_service_disk_size_bytes",
		"Size of each of those file systems; only on the coordinator.", []string{"host", "path"}, nil)
)

func collectDisks(s record.Snapshot, out chan<- prometheus.Metric) {
	for _, h := range s.Hosts {
		for _, d := range h.Disks {
			out <- prometheus.MustNewConstMetric(diskFreeMetric, prometheus.GaugeValue, float64(d.Free), h.Name, d.Path)
			out <- prometheus.MustNewConstMetric(diskSizeMetric, prometheus.GaugeValue, float64(d.Size), h.Name, d.Path)
		}
	}
}
