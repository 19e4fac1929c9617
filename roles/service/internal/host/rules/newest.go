// This file decides which access and maintenance rules a host keeps when a restored database sends it older ones.

package rules

import (
	"reflect"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// Newest records the newest access and maintenance rules that a host has accepted. It is saved in state.json, so its encoding must stay compatible.
type Newest struct {
	Editions *wire.Editions `json:"editions,omitempty"`
	// Access and Maintenance hold the rules that the host already had. They are set only while the
	// coordinator's order contains an older version of those rules.
	Access      *kept[wire.Access]      `json:"access,omitempty"`
	Maintenance *kept[wire.Maintenance] `json:"maintenance,omitempty"`
}

// kept is an access or maintenance rule that the host enforces in place of an older one from a restored database. Rule is nil if the newest
// change removed the rule.
type kept[T any] struct {
	Rule *T `json:"rule,omitempty"`
}

// follow returns n updated with the rule version numbers that the coordinator has sent. The second argument is the
// rules that the host has enforced so far. Pass true for holds if a restored database has lost the host's last rollout.
func (n Newest) follow(ordered *wire.Editions, enforced wire.Rules, holds bool) Newest {
	if ordered == nil { // Below feature version 10, orders carry no rule versions. Keep no rule then, because no later change could replace it.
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

// over merges n into the rules that the coordinator has sent. Where the host has kept a newer access or maintenance rule, that rule wins.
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
