// This file divides shared memory pages among the processes that map them, so that the workers of a forking server do not each count them in full.

package usage

// sharesEvery is the interval, in measurements, at which a process's portion of shared memory is read again. That
// read makes the kernel walk the process's page tables, and is by far the most expensive part of a measurement.
const sharesEvery = 8

type processKey struct {
	id      int
	started uint64
}

// share caches the latest measurement of one process's memory, including how much of it is shared.
type share struct {
	resident int64
	others   int64 // the share of the resident memory that is charged to other processes, or to /dev/shm
	age      int   // the number of measurements since these values were read
}

// outdated reports whether a process's shared memory must be measured again. That is so if the reading s is old, or if the
// process's resident size has changed a lot. For example, a process that has shrunk may have released its shared pages.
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
