// This file checks the invariants that every accepted command preserves and that every snapshot must satisfy.

package fsm

import (
	"errors"
	"fmt"
	"slices"
)

// checkInvariants returns an error if an invariant does not hold. DecodeSnapshot calls it, because a valid checksum
// proves only that the bytes are unchanged, and not that they are a valid state.
func (b *body) checkInvariants() error {
	if b.Schema != schemaOf(b.Feature) {
		return fmt.Errorf("state schema %d does not fit feature version %d", b.Schema, b.Feature)
	}
	if b.ClusterID.IsZero() {
		return b.checkBlank()
	}
	if b.Generation < FirstGeneration {
		return errors.New("the generation is 0")
	}
	if !b.Maintenance.Valid() {
		return errNoValue
	}
	if err := checkLabel("cluster name", b.ClusterName, MaxName); err != nil {
		return err
	}
	if b.MaintenanceEpoch > b.Epoch || b.Leader.Epoch.Epoch > b.Epoch {
		return errors.New("an epoch is above the cluster's epoch counter")
	}
	return errors.Join(b.checkMembers(), b.checkRoles(), b.checkExclusive(), b.checkRecent(), b.checkFeature2(), b.checkFeature3())
}

// checkBlank checks that a state without a cluster id is empty, since no command is accepted before InitCluster.
func (b *body) checkBlank() error {
	blank := NewState().body
	if !slices.Equal(encodeBody(*b), encodeBody(blank)) {
		return errors.New("the state has content but no cluster id")
	}
	return nil
}

func (b *body) checkMembers() error {
	ms := b.Config.Members
	if len(ms) == 0 || len(ms) > MaxMembers || len(b.Removed) > MaxRemoved || b.Config.Version == 0 {
		return errors.New("the membership is invalid: it has no members, too many members or removed ids, or version 0")
	}
	if !strictlySorted(ms, func(x, y Member) int { return x.Node.Compare(y.Node) }) || !strictlySorted(b.Removed, NodeID.Compare) {
		return errors.New("the list of members or of removed node ids is unsorted or has duplicates")
	}
	voters := 0
	for _, m := range ms {
		if !m.Role.Valid() || !m.State.Valid() || m.State == Removed {
			return errNoValue
		}
		if m.Endpoint != "" {
			if err := m.Endpoint.Check(); err != nil {
				return err
			}
		}
		if err := m.check(); err != nil {
			return err
		}
		if _, gone := b.removed(m.Node); gone {
			return fmt.Errorf("member %s is also listed as removed", m.Node)
		}
		if m.Role == Voter {
			voters++
		}
	}
	if voters == 0 {
		return errors.New("the membership has no voter")
	}
	return nil
}

func (b *body) checkRoles() error {
	if !strictlySorted(b.Roles, func(x, y RoleGrant) int { return int(x.Role) - int(y.Role) }) ||
		!strictlySorted(b.Releases, func(x, y Release) int { return int(x.Role) - int(y.Role) }) {
		return errors.New("the list of granted or of released roles is not sorted")
	}
	for _, g := range b.Roles {
		if !g.Role.Valid() || g.Role.Feature() > b.Feature || g.Epoch == 0 || g.Epoch > b.Epoch || g.Vacant() != g.Incarnation.IsZero() {
			return fmt.Errorf("the grant of the role %s has an invalid role, epoch or owner", g.Role)
		}
		if err := b.checkOwner(g.Owner, g.Incarnation); err != nil && !g.Vacant() {
			return fmt.Errorf("%s: %w", g.Role, err)
		}
	}
	for _, x := range b.Releases {
		if !x.Role.Valid() || x.Epoch == 0 || x.Epoch > b.grant(x.Role).Epoch {
			return fmt.Errorf("the role %s is recorded as released, but that record has an invalid role or epoch", x.Role)
		}
		if err := errors.Join(checkLabel("code", x.Code, MaxCode), checkLabel("reason", x.Reason, MaxReason)); err != nil {
			return err
		}
	}
	return nil
}

func (b *body) checkExclusive() error {
	if !strictlySorted(b.Exclusive, func(x, y ExclusiveLease) int { return int(x.Scope) - int(y.Scope) }) {
		return errors.New("the list of exclusive operations is not sorted by scope")
	}
	for _, x := range b.Exclusive {
		if !x.Scope.Valid() || x.Epoch == 0 || x.Epoch > b.Epoch {
			return fmt.Errorf("the exclusive operation %s has an invalid scope or epoch", x.Scope)
		}
		_, known := b.member(x.Owner)
		_, removed := b.removed(x.Owner)
		if !known && !removed || x.Incarnation.IsZero() {
			return fmt.Errorf("the exclusive operation %s is held by an unknown node or process", x.Scope)
		}
	}
	return nil
}

func (b *body) checkRecent() error {
	if len(b.Recent) > MaxRecent {
		return errors.New("the state records more recent requests than the limit allows")
	}
	seen := make(map[RequestID]bool, len(b.Recent))
	for _, r := range b.Recent {
		if r.ID.IsZero() || seen[r.ID] || r.Result.Epoch > b.Epoch || r.Result.Config > b.Config.Version {
			return fmt.Errorf("recent request %s has a zero or duplicate id, or a result that is newer than the state", r.ID)
		}
		seen[r.ID] = true
	}
	return nil
}

func (b *body) checkOwner(n NodeID, inc IncarnationID) error {
	if _, rej := b.process(n, inc); rej != nil {
		return rej
	}
	return nil
}

// strictlySorted reports whether the list is sorted and has no duplicate keys.
func strictlySorted[T any](list []T, compare func(x, y T) int) bool {
	for i := 1; i < len(list); i++ {
		if compare(list[i-1], list[i]) >= 0 {
			return false
		}
	}
	return true
}
