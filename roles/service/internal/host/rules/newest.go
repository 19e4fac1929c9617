// This file decides which access and maintenance rules a host keeps when a restored database sends it older ones.

package rules

import (
	"reflect"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Newest records the newest access and maintenance rules that a host has accepted. It is saved in state.json, so its encoding must stay compatible.
type Newest struct {
	Editions *wire.Editions `json:"editions,omitempty"`
	// Access and Maintenance preserve the host's newest rules when the coordinator sends an order with older ones. Otherwise they are nil.
	Access      *kept[wire.Access]      `json:"access,omitempty"`
	Maintenance *kept[wire.Maintenance] `json:"maintenance,omitempty"`
}

// kept holds an access or maintenance rule that is newer than the database's, because the database was restored from
// a backup. The host continues to enforce the newer rule. Rule is nil if the newer change was to remove the rule.
type kept[T any] struct {
	Rule *T `json:"rule,omitempty"`
}

// follow returns n updated with "ordered", the rule version numbers from the coordinator's latest order. "enforced" is the rules
// that the host currently applies. "holds" is true if the database was restored to a time before the rollout that this host runs.
func (n Newest) follow(ordered *wire.Editions, enforced wire.Rules, holds bool) Newest {
	// An order that was stored before feature version 10 has no version numbers for rules. Remember no rule in that
	// case, because no later order could prove to be newer and replace it.
	if ordered == nil {
		return Newest{}
	}
	var own wire.Editions
	if n.Editions != nil {
		own = *n.Editions
	} else if holds {
		own = own.Including(enforced.Access != nil, enforced.Maintenance != nil)
	}
	if enforced.Unknown { // The host never fetched the newer rules, and now it cannot. Keep refusing all visitors.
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

// over returns the coordinator's rules (ordered), overridden by any newer access or maintenance rule in n.
func (n Newest) over(ordered wire.Rules) wire.Rules {
	if n.Access != nil {
		ordered.Access = n.Access.Rule
	}
	if n.Maintenance != nil {
		ordered.Maintenance = n.Maintenance.Rule
	}
	return ordered
}

// differences reports which of the host's stored rules differ from those that the coordinator sent.
func (n Newest) differences(ordered wire.Rules) wire.KeptRules {
	return wire.KeptRules{Access: n.Access.difference(ordered.Access), Maintenance: n.Maintenance.difference(ordered.Maintenance)}
}

func (k *kept[T]) difference(ordered *T) (on *bool) {
	if k == nil || reflect.DeepEqual(k.Rule, ordered) {
		return nil
	}
	return new(k.Rule != nil)
}
