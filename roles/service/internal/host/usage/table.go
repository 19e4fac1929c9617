// This file reads the kernel's table of processes, and finds the process trees in it.

package usage

import (
	"iter"

	"github.com/prometheus/procfs"
)

type process struct {
	procfs.Proc
	started  uint64 // in ticks since the boot
	ticks    int64  // the CPU time of the process, and of the children that it has waited for
	resident int64
}

type table struct {
	byID     map[int]process
	children map[int][]int
}

func readTable(fs procfs.FS) (table, error) {
	all, err := fs.AllProcs()
	t := table{byID: make(map[int]process, len(all)), children: map[int][]int{}}
	for _, p := range all {
		stat, err := p.Stat()
		if err != nil {
			continue // The process has just exited.
		}
		ticks := int64(stat.UTime) + int64(stat.STime) + int64(stat.CUTime) + int64(stat.CSTime)
		t.byID[p.PID] = process{p, stat.Starttime, ticks, int64(stat.ResidentMemory())}
		t.children[stat.PPID] = append(t.children[stat.PPID], p.PID)
	}
	return t, err
}

// tree yields a process and its descendants.
func (t table) tree(root process) iter.Seq[process] {
	return func(yield func(process) bool) {
		seen := map[int]bool{} // Guard against cycles. The process table is not an atomic snapshot, so a reused PID could create one.
		for todo := []int{root.PID}; len(todo) > 0; todo = todo[1:] {
			if id := todo[0]; !seen[id] {
				seen[id], todo = true, append(todo, t.children[id]...)
				if !yield(t.byID[id]) {
					return
				}
			}
		}
	}
}
