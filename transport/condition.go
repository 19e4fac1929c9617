// The condition of a daemon, by which agents and hosts choose between daemons.

package transport

import (
	"context"
	"errors"
)

// Fitness says how well a daemon can serve agents and hosts. Lower is better. The numbers are wire numbers.
type Fitness uint8

// The levels of fitness.
const (
	Fit     Fitness = 0
	Sick    Fitness = 1 // it serves, but much more slowly than the other daemons
	Unready Fitness = 2 // it cannot serve
)

// Condition is what a daemon says of itself.
type Condition struct {
	Fitness Fitness `cbor:"1,keyasint,omitempty"`
	Cause   string  `cbor:"2,keyasint,omitempty"`
}

const methodCondition = "condition"

// ServeCondition answers the agents and hosts that call AskCondition.
func (e *Endpoint) ServeCondition(current func(context.Context) Condition) {
	for _, fam := range []Family{FamilyAgent, FamilyHost} {
		e.HandleUpTo(fam, methodCondition, maxOpening, func(ctx context.Context, _ Peer, _ []byte) (any, error) { return current(ctx), nil })
	}
}

// AskCondition asks the daemon at addr. A daemon of a release that does not know the question counts as fit.
func (e *Endpoint) AskCondition(ctx context.Context, addr string, fam Family) (Condition, error) {
	var c Condition
	_, err := e.CallAddr(ctx, addr, fam, methodCondition, nil, &c)
	if refused, ok := errors.AsType[*Error](err); ok && refused.Code == CodeNoHandler {
		return Condition{}, nil
	}
	return c, err
}
