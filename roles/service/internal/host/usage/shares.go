// This file divides shared memory pages among the processes that map them, so that the workers of a forking server do not each count them in full.

package usage

// sharesEvery is the number of measurements after which a process's share of shared memory is read again.
// The kernel walks the process's page tables for that, which is by far the most costly part of a measurement.
const sharesEvery = 8

type processKey struct {
	id      int
	started uint64
}

// share is the last memory reading of one process.
type share struct {
	resident int64
	others   int64 // the share of the resident memory that is charged to other processes, or to /dev/shm
	age      int   // the number of measurements since these values were read
}

// outdated reports whether a process's shared memory must be measured again, because s is old or the
// resident size has changed a lot. A process that has shrunk may have dropped its shared pages.
func (s share) outdated(resident int64) bool {
	return s.age >= sharesEvery || resident < s.resident*9/10 || resident > s.resident*5/4
}

// shares keeps each process's memory reading from one measurement to the next.
type shares struct{ last, current map[processKey]share }

// begin starts a new measurement, and forgets the processes that the previous measurement did not see.
func (s *shares) begin() { s.last, s.current = s.current, map[processKey]share{} }

// memory returns a process's proportional set size, or its resident size if the keeper may not read that.
// If the parameter withoutShm is true, it leaves out the files in /dev/shm, which the caller counts separately.
func (s *shares) memory(p process, withoutShm bool) int64 {
	key := processKey{p.PID, p.started}
	known, found := s.last[key]
	if !found || known.outdated(p.resident) {
		known = share{resident: p.resident}
		if rollup, err := p.ProcSMapsRollup(); err == nil {
			known.others = int64(rollup.Rss - rollup.Pss)
		}
		if withoutShm {
			known.others += mappedShm(p.PID)
		}
	}
	known.age++
	s.current[key] = known
	return max(0, p.resident-known.others)
}
