// This file refuses drills that cannot run, and exports the metrics of drills.

package api

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// refuseDrill returns an error if an environment with a backup cannot have a drill.
func (a API) refuseDrill(p place) error {
	if obstacle := p.Served.Revision.Service.DrillObstacle(); obstacle != "" {
		return model.ErrState.Because("%s", obstacle).Hinted("restore its backup into another environment instead; see: forgeyard env restore --help")
	}
	if p.NewestBackup() == nil {
		return model.ErrState.Because("%s has no snapshot to restore", p.Name).Hinted("take one: forgeyard env backup %s --init", p.Name)
	}
	return nil
}

var (
	drillTimeMetric = prometheus.NewDesc("forgeyard_service_drill_timestamp_seconds",
		"When a drill last restored an environment's backup, or 0 if none has; only on the coordinator.", []string{"environment"}, nil)
	drillDurationMetric = prometheus.NewDesc("forgeyard_service_drill_duration_seconds",
		"How long the last drill that passed took; only on the coordinator.", []string{"environment"}, nil)
)

func collectDrills(s record.Snapshot, out chan<- prometheus.Metric) {
	for _, e := range s.Environments {
		switch status := e.DrillStatus(); {
		case status == nil || e.Deleted:
		case status.Passed == nil:
			out <- prometheus.MustNewConstMetric(drillTimeMetric, prometheus.GaugeValue, 0, e.Name)
		default:
			out <- prometheus.MustNewConstMetric(drillTimeMetric, prometheus.GaugeValue, float64(status.Passed.At.Unix()), e.Name)
			out <- prometheus.MustNewConstMetric(drillDurationMetric, prometheus.GaugeValue, time.Duration(status.Passed.Took).Seconds(), e.Name)
		}
	}
}
