// This file limits and sanitizes a host's report about CPU and memory before it is stored.

package gateway

import (
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const maxMeasuredProcesses = 512

// storableUsage sanitizes a host's report of CPU and memory usage. It keeps only the largest processes, and
// drops negative values. It also drops duplicate processes, which would produce duplicate metric series.
func storableUsage(reported model.Usage) *model.Usage {
	u := model.Usage{MemorySize: max(0, reported.MemorySize), FreeMemory: max(0, reported.FreeMemory), Processes: []model.ProcessUsage{}}
	seen := map[[2]string]bool{}
	for _, p := range reported.Processes[:min(len(reported.Processes), maxMeasuredProcesses)] {
		p.Environment, p.Process = store.Text(p.Environment, 129), store.Text(p.Process, 64)
		if key := [2]string{p.Environment, p.Process}; p.CPU >= 0 && p.Memory >= 0 && !seen[key] {
			u.Processes, seen[key] = append(u.Processes, p), true
		}
	}
	return &u
}
