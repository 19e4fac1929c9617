// This file models leases. A job has one at a time, only its holder completes it, and attempt numbers increase.

package linear

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// LeaseKind is the kind of an operation on a job's lease.
type LeaseKind uint8

// These are the operations on a lease.
const (
	Take     LeaseKind = iota // Holder got the lease
	Complete                  // Holder reported the job's result, which closes the lease. A repeated report gets the same response.
	Expire                    // the lease was ended without a result from its holder
)

var leaseNames = [...]string{"take", "complete", "expire"}

// Lease is one operation on the lease of a job.
type Lease struct {
	Interval
	Kind    LeaseKind
	Job     string
	Holder  string // empty in all operations if the history does not record holders
	Attempt int
	Outcome Outcome
}

func (l Lease) String() string {
	return fmt.Sprintf("%s attempt %d of job %s, holder %q, %s", leaseNames[l.Kind], l.Attempt, l.Job, l.Holder, l.Outcome)
}

// Leases returns an error that describes the first violation of these rules: a job has at most one active lease, only
// its holder completes it, and a later lease has a higher attempt.
func Leases(history []Lease) error {
	ops := make([]porcupine.Operation, len(history))
	for i, l := range history {
		ops[i] = l.operation(l)
	}
	return check("leases", leaseModel, ops)
}

// leased is the state of one job's lease.
type leased struct {
	attempt   int
	holder    string
	active    bool
	completed bool // whether the holder has completed the lease
}

func (s leased) String() string {
	return fmt.Sprintf("attempt %d, holder %q, active %t, completed %t", s.attempt, s.holder, s.active, s.completed)
}

// leaseModel models the leases of one job. Each job's history is checked separately.
var leaseModel = porcupine.NondeterministicModel{
	Partition: partition(func(op any) any { return op.(Lease).Job }),
	Init:      func() []any { return []any{leased{}} },
	Step: func(state, input, _ any) []any {
		s, l := state.(leased), input.(Lease)
		next, fits := s.after(l)
		switch {
		case l.Outcome == Done && fits:
			return []any{next}
		case l.Outcome == Done || l.Outcome == Refused && fits:
			return nil
		case l.Outcome == Unknown && fits && next != s:
			return []any{s, next}
		}
		return []any{s}
	},
	Equal:             func(a, b any) bool { return a == b },
	DescribeOperation: func(input, _ any) string { return input.(Lease).String() },
	DescribeState:     func(s any) string { return s.(leased).String() },
}

// after returns the state after an operation, and whether the operation is valid.
func (s leased) after(l Lease) (leased, bool) {
	mine := s.attempt == l.Attempt && s.holder == l.Holder
	switch l.Kind {
	case Take:
		return leased{l.Attempt, l.Holder, true, false}, !s.active && l.Attempt > s.attempt
	case Complete:
		return leased{l.Attempt, l.Holder, false, true}, mine && (s.active || s.completed)
	}
	return leased{l.Attempt, s.holder, false, false}, s.attempt == l.Attempt && s.active
}
