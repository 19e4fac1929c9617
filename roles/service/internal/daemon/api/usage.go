// This file adds the hosts' CPU and memory usage to the API's data, and exports it as metrics.

package api

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// usageSQL selects the resource usage of the hosts that are present. record.Read does not load it, because the coordinator does not need it.
const usageSQL = `SELECT name, usage FROM forge.hosts h WHERE usage_link = link AND forge.host_present(h)`

type usageRow struct {
	Host  string
	Usage *model.Usage
}

func addUsage(hosts []model.Host, rows []usageRow) {
	byHost := map[string]*model.Usage{}
	for _, row := range rows {
		byHost[row.Host] = row.Usage
	}
	for i, h := range hosts {
		hosts[i].Usage = byHost[h.Name]
	}
}

var (
	cpuMetric = prometheus.NewDesc("forgeyard_service_cpu_cores",
		"Cores that each kind of process has kept busy in the last 15 seconds; only on the coordinator.",
		[]string{"host", "environment", "process"}, nil)
	memoryMetric = prometheus.NewDesc("forgeyard_service_memory_bytes",
		"Resident memory of each kind of process, with shared pages divided among their users; only on the coordinator.",
		[]string{"host", "environment", "process"}, nil)
	freeMemoryMetric = prometheus.NewDesc("forgeyard_service_host_memory_free_bytes",
		"Memory that each host can give to new processes without swapping; only on the coordinator.", []string{"host"}, nil)
	memorySizeMetric = prometheus.NewDesc("forgeyard_service_host_memory_size_bytes", "Memory of each host; only on the coordinator.", []string{"host"}, nil)
)

func describeUsage(out chan<- *prometheus.Desc) {
	out <- cpuMetric
	out <- memoryMetric
	out <- freeMemoryMetric
	out <- memorySizeMetric
}

func collectUsage(s record.Snapshot, out chan<- prometheus.Metric) {
	for _, h := range s.Hosts {
		if h.Usage == nil {
			continue
		}
		out <- prometheus.MustNewConstMetric(freeMemoryMetric, prometheus.GaugeValue, float64(h.Usage.FreeMemory), h.Name)
		out <- prometheus.MustNewConstMetric(memorySizeMetric, prometheus.GaugeValue, float64(h.Usage.MemorySize), h.Name)
		for _, p := range h.Usage.Processes {
			out <- prometheus.MustNewConstMetric(cpuMetric, prometheus.GaugeValue, p.CPU, h.Name, p.Environment, p.Process)
			out <- prometheus.MustNewConstMetric(memoryMetric, prometheus.GaugeValue, float64(p.Memory), h.Name, p.Environment, p.Process)
		}
	}
}
