// This file defines how much CPU and memory the processes of a host use.

package model

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/transport/units"
)

// Usage is a host's latest measurement of its memory and its processes.
type Usage struct {
	MemorySize int64 `json:"memory_size"` // the machine's memory, in bytes
	// FreeMemory is the number of bytes that new processes can get without swapping. It includes caches that the kernel would drop.
	FreeMemory int64          `json:"free_memory"`
	Processes  []ProcessUsage `json:"processes"` // ordered by their memory, the largest first
}

// ProcessUsage is the CPU and memory use of one kind of process in an environment, summed over all its copies and their descendants.
type ProcessUsage struct {
	Environment string `json:"environment"`
	// Process is the name of a process or a task. For a command without a name it is "run", "before", "exec" or "load".
	Process string  `json:"process"`
	CPU     float64 `json:"cpu"` // the number of cores that were busy, on average, since the previous measurement
	// Memory is the resident memory in bytes. A page that several processes share is divided among them.
	// It includes the files in a container's /dev/shm.
	Memory int64 `json:"memory"`
}

// Only returns a copy that lists only the processes of the environments for which the function keep returns true. It
// returns nil if u is nil.
func (u *Usage) Only(keep func(environment string) bool) *Usage {
	if u == nil {
		return nil
	}
	only := *u
	only.Processes = slices.DeleteFunc(slices.Clone(u.Processes), func(p ProcessUsage) bool { return !keep(p.Environment) })
	return &only
}

// Free formats the free memory for display, such as "1.2 GiB of 3.8 GiB".
func (u Usage) Free() string { return units.Bytes(u.FreeMemory) + " of " + units.Bytes(u.MemorySize) }

// Percent formats CPU for display. One busy core is 100%.
func (p ProcessUsage) Percent() string { return fmt.Sprintf("%.1f%%", 100*p.CPU) }

// Size formats Memory for display.
func (p ProcessUsage) Size() string { return units.Bytes(p.Memory) }
