// This file lets agents and hosts ask how healthy a daemon is, so that they can choose between daemons.

package transport

import "context"

// Fitness says how well a daemon can serve agents and hosts. Lower is better. The numbers are part of the protocol.
type Fitness uint8

// These are the health levels that a daemon can report.
const (
	Fit     Fitness = 0
	Sick    Fitness = 1 // the daemon works, but much more slowly than the others
	Unready Fitness = 2 // the daemon cannot serve requests
)

// Condition is a daemon's own report of how healthy it is, with the cause of any problem.
type Condition struct {
	Fitness Fitness `cbor:"1,keyasint,omitempty"`
	Cause   string  `cbor:"2,keyasint,omitempty"`
}

const methodCondition = "condition"

// ServeCondition registers the handler for AskCondition, which agents and hosts call.
func (e *Endpoint) ServeCondition(current func(context.Context) Condition) {
	for _, fam := range []Family{FamilyAgent, FamilyHost} {
		e.HandleUpTo(fam, methodCondition, maxOpening, func(ctx context.Context, _ Peer, _ []byte) (any, error) { return current(ctx), nil })
	}
}

// AskCondition returns the condition of the daemon at addr.
func (e *Endpoint) AskCondition(ctx context.Context, addr string, fam Family) (Condition, error) {
	var c Condition
	_, err := e.CallAddr(ctx, addr, fam, methodCondition, nil, &c)
	return c, err
}
