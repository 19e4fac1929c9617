// This file defines the replicated state, and how it is copied and hashed.

package fsm

import (
	"crypto/sha256"
	"slices"
)

// SchemaVersion is the version of the state's encoding until Feature2 is active.
const SchemaVersion uint32 = 1

// Later feature versions have their own schema versions, so that an older binary reports their snapshots as incompatible and not as damaged.
const (
	schemaFeature2 uint32 = 2
	schemaFeature3 uint32 = 3
)

func schemaOf(f FeatureVersion) uint32 {
	switch {
	case f >= Feature3:
		return schemaFeature3
	case f == Feature2:
		return schemaFeature2
	}
	return SchemaVersion
}

// State is the coordination state machine of one replica. It is not safe for concurrent use. The goroutine that applies
// entries owns it, and publishes Views for the others.
type State struct {
	body body
	// The field "at" is the Raft log position of the last entry passed to Apply. It is left out of the
	// state's hash, because it also advances for a rejected entry, which changes no state.
	at entry
}

// entry is a position in the replicated log.
type entry struct {
	Index uint64 `cbor:"1,keyasint"`
	Term  uint64 `cbor:"2,keyasint"`
}

// body is the replicated content of the state. Its lists are sorted and hold at most one entry per key, except that
// Recent is in the order of application.
type body struct {
	Schema           uint32           `cbor:"1,keyasint"`
	ClusterID        ClusterID        `cbor:"2,keyasint"`
	ClusterName      string           `cbor:"3,keyasint"`
	Generation       Generation       `cbor:"4,keyasint"`
	Epoch            Epoch            `cbor:"5,keyasint"` // the last epoch that was allocated
	Leader           leader           `cbor:"6,keyasint"`
	Config           configuration    `cbor:"7,keyasint"`
	Roles            []RoleGrant      `cbor:"8,keyasint"`
	Releases         []Release        `cbor:"9,keyasint"`
	Exclusive        []ExclusiveLease `cbor:"10,keyasint"`
	Maintenance      Maintenance      `cbor:"11,keyasint"`
	MaintenanceEpoch Epoch            `cbor:"12,keyasint"`
	Feature          FeatureVersion   `cbor:"13,keyasint"`
	Recent           []request        `cbor:"14,keyasint"`
	Removed          []NodeID         `cbor:"15,keyasint"`

	// Feature version 2 added these fields. They are omitted while empty, so the encoding of schema 1 is unchanged.
	MaintenanceNote MaintenanceNote `cbor:"16,keyasint,omitzero"`
	Revoked         []Revocation    `cbor:"17,keyasint,omitempty"`
	Rotation        Rotation        `cbor:"18,keyasint,omitzero"`
	Founded         Generation      `cbor:"19,keyasint,omitempty"`

	// Feature version 3 added these fields, which are also omitted while empty.
	ServiceTokens []ServiceToken `cbor:"20,keyasint,omitempty"`
	Cutoffs       []Cutoff       `cbor:"21,keyasint,omitempty"`
}

// leader records the cluster's current leader: its node, its incarnation and the epoch of its leadership.
type leader struct {
	Epoch       LeaderEpoch   `cbor:"1,keyasint"`
	Node        NodeID        `cbor:"2,keyasint"`
	Incarnation IncarnationID `cbor:"3,keyasint"`
}

// configuration is the list of members, sorted by node id, and its version.
type configuration struct {
	Version ConfigVersion `cbor:"1,keyasint"`
	Members []Member      `cbor:"2,keyasint"`
}

// request is an accepted request and its original result.
type request struct {
	ID     RequestID `cbor:"1,keyasint"`
	Result Result    `cbor:"2,keyasint"`
}

// NewState returns the state before InitCluster, which has no cluster id and no members, and whose counters are 0.
func NewState() *State {
	// Empty lists are not nil, so that views print them as [] in JSON.
	return &State{body: body{
		Schema:    SchemaVersion,
		Config:    configuration{Members: []Member{}},
		Roles:     []RoleGrant{},
		Releases:  []Release{},
		Exclusive: []ExclusiveLease{},
		Recent:    []request{},
		Removed:   []NodeID{},
	}}
}

func (b body) clone() body {
	b.Config.Members = slices.Clone(b.Config.Members)
	b.Roles = slices.Clone(b.Roles)
	b.Releases = slices.Clone(b.Releases)
	b.Exclusive = slices.Clone(b.Exclusive)
	b.Recent = slices.Clone(b.Recent)
	b.Removed = slices.Clone(b.Removed)
	b.Revoked = slices.Clone(b.Revoked)
	b.ServiceTokens = slices.Clone(b.ServiceTokens)
	b.Cutoffs = slices.Clone(b.Cutoffs)
	return b
}

// Clone returns an independent copy.
func (s *State) Clone() *State { return &State{body: s.body.clone(), at: s.at} }

// Hash returns the SHA-256 of the encoded state, without its log position. It is equal on all replicas that have
// applied the same entries.
func (s *State) Hash() [sha256.Size]byte {
	return sha256.Sum256(encodeBody(s.body))
}

// View returns an immutable copy of the committed state. Its Index and Term are those of the last entry that was passed
// to Apply, even if that entry was rejected.
func (s *State) View() View {
	b := s.body.clone()
	return View{
		ClusterID: b.ClusterID, ClusterName: b.ClusterName, Generation: b.Generation,
		Term: s.at.Term, Index: s.at.Index,
		LeaderEpoch: b.Leader.Epoch, Leader: b.Leader.Node, LeaderInc: b.Leader.Incarnation,
		Epoch: b.Epoch, Config: b.Config.Version, Members: b.Config.Members,
		Roles: b.Roles, Releases: b.Releases, Exclusive: b.Exclusive,
		Maintenance: b.Maintenance, MaintenanceEpoch: b.MaintenanceEpoch,
		Feature: b.Feature, RemovedIDs: b.Removed,
		MaintenanceNote: b.MaintenanceNote, Revoked: b.Revoked, Rotation: b.Rotation, Founded: b.Founded,
		ServiceTokens: b.ServiceTokens, Cutoffs: b.Cutoffs,
	}
}

// nextEpoch allocates the next epoch.
func (b *body) nextEpoch() Epoch {
	b.Epoch++
	return b.Epoch
}

func (b *body) member(n NodeID) (int, bool) {
	return slices.BinarySearchFunc(b.Config.Members, n, func(m Member, n NodeID) int { return m.Node.Compare(n) })
}

func (b *body) role(r Role) (int, bool) {
	return slices.BinarySearchFunc(b.Roles, r, func(g RoleGrant, r Role) int { return int(g.Role) - int(r) })
}

func (b *body) release(r Role) (int, bool) {
	return slices.BinarySearchFunc(b.Releases, r, func(x Release, r Role) int { return int(x.Role) - int(r) })
}

func (b *body) scope(s Scope) (int, bool) {
	return slices.BinarySearchFunc(b.Exclusive, s, func(x ExclusiveLease, s Scope) int { return int(x.Scope) - int(s) })
}

func (b *body) removed(n NodeID) (int, bool) {
	return slices.BinarySearchFunc(b.Removed, n, NodeID.Compare)
}

// grant returns the role's current grant, which is vacant and has epoch 0 if the role was never granted.
func (b *body) grant(r Role) RoleGrant {
	if i, ok := b.role(r); ok {
		return b.Roles[i]
	}
	return RoleGrant{Role: r}
}

func (b *body) setGrant(g RoleGrant) {
	i, ok := b.role(g.Role)
	if !ok {
		b.Roles = slices.Insert(b.Roles, i, g)
		return
	}
	b.Roles[i] = g
}
