// This file decides which rules a host keeps when a restored database orders older ones.

package rules

import (
	"reflect"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Newest records the newest rules that a host has accepted. It is part of state.json, which is a stored format.
type Newest struct {
	Editions *wire.Editions `json:"editions,omitempty"`
	// Access and Maintenance are set while the order has an older edition of them.
	Access      *kept[wire.Access]      `json:"access,omitempty"`
	Maintenance *kept[wire.Maintenance] `json:"maintenance,omitempty"`
}

// kept is a rule that overrides the order. Rule is nil if the newest change has removed it.
type kept[T any] struct {
	Rule *T `json:"rule,omitempty"`
}

// follow returns the record after an order with the given editions. enforced are the rules before that order, and holds says
// that the database has lost the host's last deployment.
func (n Newest) follow(ordered *wire.Editions, enforced wire.Rules, holds bool) Newest {
	if ordered == nil { // Below feature version 10, no change could replace a kept rule.
		return Newest{}
	}
	var own wire.Editions
	if n.Editions != nil {
		own = *n.Editions
	} else if holds {
		own = own.Including(enforced.Access != nil, enforced.Maintenance != nil)
	}
	if enforced.Unknown { // The newer rules can no longer be fetched, so the site stays closed.
		enforced = n.over(wire.Rules{Access: &wire.Access{}, Maintenance: &wire.Maintenance{}})
	}
	next := Newest{Editions: new(*ordered)}
	if ordered.Access.Before(own.Access) {
		next.Editions.Access, next.Access = own.Access, &kept[wire.Access]{enforced.Access}
	}
	if ordered.Maintenance.Before(own.Maintenance) {
		next.Editions.Maintenance, next.Maintenance = own.Maintenance, &kept[wire.Maintenance]{enforced.Maintenance}
	}
	return next
}

// over returns the ordered rules with the kept ones in their place.
func (n Newest) over(ordered wire.Rules) wire.Rules {
	if n.Access != nil {
		ordered.Access = n.Access.Rule
	}
	if n.Maintenance != nil {
		ordered.Maintenance = n.Maintenance.Rule
	}
	return ordered
}

// differences lists the kept rules that differ from the ordered ones.
func (n Newest) differences(ordered wire.Rules) wire.KeptRules {
	return wire.KeptRules{Access: n.Access.difference(ordered.Access), Maintenance: n.Maintenance.difference(ordered.Maintenance)}
}

func (k *kept[T]) difference(ordered *T) (on *bool) {
	if k == nil || reflect.DeepEqual(k.Rule, ordered) {
		return nil
	}
	return new(k.Rule != nil)
}
