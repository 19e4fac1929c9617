// This file decides which access and maintenance rules a host keeps when a restored database sends it older ones.

package rules

import (
	"reflect"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Newest records the newest rules that a host has accepted. It is part of state.json, which is a stored format.
type Newest struct {
	Editions *wire.Editions `json:"editions,omitempty"`
	// Access and Maintenance hold the host's own rules while the order contains an older version of them.
	Access      *kept[wire.Access]      `json:"access,omitempty"`
	Maintenance *kept[wire.Maintenance] `json:"maintenance,omitempty"`
}

// kept is an access or maintenance rule that the host enforces in place of an older one from a restored database. Rule is nil if the newest
// change removed the rule.
type kept[T any] struct {
	Rule *T `json:"rule,omitempty"`
}

// follow returns the record updated for an order with the given rule editions (version numbers). The parameter enforced has the rules that
// applied before that order. The parameter holds is true if a restored database has lost the host's last deployment.
func (n Newest) follow(ordered *wire.Editions, enforced wire.Rules, holds bool) Newest {
	if ordered == nil { // Keep nothing below feature version 10, because no later change could replace a kept rule.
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

// over returns the rules that the coordinator has sent, with each replaced by the host's own if that is newer.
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
