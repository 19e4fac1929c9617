// This file defines the coordination model: epochs, members, role grants and the committed view.

package fsm

import "slices"

// Epoch is a value of the state machine's single counter. Every role grant, exclusive operation and change of leader
// takes the next value, so the epochs of one role rise strictly but have gaps. 0 means none.
type Epoch uint64

// Generation counts disaster recoveries. When two grants are compared, the generation takes precedence over the epoch.
type Generation uint64

// SchedulerEpoch is the epoch of a SchedulerLeader grant. Obtain one from [RoleGrant.SchedulerEpoch].
type SchedulerEpoch uint64

// ConfigVersion rises by one on every accepted membership change.
type ConfigVersion uint64

// FeatureVersion is the level of features that the cluster has activated. It never decreases.
type FeatureVersion uint32

// LeaderEpoch identifies one period of leadership by its Raft term and the epoch that the leader committed at its
// start.
type LeaderEpoch struct {
	Term  uint64 `json:"term" cbor:"1,keyasint"`
	Epoch Epoch  `json:"epoch" cbor:"2,keyasint"`
}

// Endpoint is a validated host:port of at most MaxEndpoint bytes.
type Endpoint string

// VersionRange is the range of protocol versions that a build supports. Max is also its highest supported feature
// version.
type VersionRange struct {
	Min uint32 `json:"min" cbor:"1,keyasint"`
	Max uint32 `json:"max" cbor:"2,keyasint"`
}

// Member is one node of the fleet.
type Member struct {
	Node        NodeID        `json:"node" cbor:"1,keyasint"`
	Incarnation IncarnationID `json:"incarnation" cbor:"2,keyasint"`
	Name        string        `json:"name" cbor:"3,keyasint"` // for display only; at most MaxName bytes
	Role        MemberRole    `json:"role" cbor:"4,keyasint"`
	State       MemberState   `json:"state" cbor:"5,keyasint"`
	Endpoint    Endpoint      `json:"endpoint" cbor:"6,keyasint"`       // the UDP address for other daemons
	Agents      Endpoint      `json:"agent_endpoint" cbor:"7,keyasint"` // the UDP address for agents; may be empty
	Protocol    VersionRange  `json:"protocol" cbor:"8,keyasint"`
	Build       string        `json:"build" cbor:"9,keyasint"` // the version of the member's Forgeyard binary; at most MaxBuild bytes
}

// Label returns the member's name, or its id if it has no name.
func (m Member) Label() string {
	if m.Name == "" {
		return m.Node.String()
	}
	return m.Name
}

// RoleGrant is the current assignment of one role. A vacant role has a zero Owner, but keeps the Epoch of its last
// grant, which the next AssignRole must pass as its ExpectedEpoch.
type RoleGrant struct {
	Role        Role          `json:"role" cbor:"1,keyasint"`
	Epoch       Epoch         `json:"epoch" cbor:"2,keyasint"`
	Owner       NodeID        `json:"owner" cbor:"3,keyasint"`
	Incarnation IncarnationID `json:"incarnation" cbor:"4,keyasint"`
}

// Vacant reports whether no process owns the role.
func (g RoleGrant) Vacant() bool { return g.Owner.IsZero() }

// HeldBy reports whether exactly this process owns the role.
func (g RoleGrant) HeldBy(n NodeID, inc IncarnationID) bool {
	return !n.IsZero() && g.Owner == n && g.Incarnation == inc
}

// SchedulerEpoch returns the grant's epoch, and reports whether this is a grant of SchedulerLeader that has an owner.
func (g RoleGrant) SchedulerEpoch() (SchedulerEpoch, bool) {
	return SchedulerEpoch(g.Epoch), g.Role == SchedulerLeader && !g.Vacant()
}

// Release records why a role lost its owner. Only the latest record is kept for each role.
type Release struct {
	Role        Role          `json:"role" cbor:"1,keyasint"`
	Epoch       Epoch         `json:"epoch" cbor:"2,keyasint"` // the epoch under which the role was held
	Node        NodeID        `json:"node" cbor:"3,keyasint"`
	Incarnation IncarnationID `json:"incarnation" cbor:"4,keyasint"`
	Code        string        `json:"code" cbor:"5,keyasint"`   // an FY- error code of at most MaxCode bytes
	Reason      string        `json:"reason" cbor:"6,keyasint"` // one sentence, at most MaxReason bytes
}

// ExclusiveLease records which process holds the cluster-wide lock (scope) of an exclusive operation. Despite its name, it never expires.
type ExclusiveLease struct {
	Scope       Scope         `json:"scope" cbor:"1,keyasint"`
	Owner       NodeID        `json:"owner" cbor:"2,keyasint"`
	Incarnation IncarnationID `json:"incarnation" cbor:"3,keyasint"`
	Epoch       Epoch         `json:"epoch" cbor:"4,keyasint"`
}

// View is an immutable copy of the committed state at one log index. Its slices must not be modified. Members are
// sorted by node id, and roles and scopes by number.
type View struct {
	ClusterID        ClusterID        `json:"cluster_id"`
	ClusterName      string           `json:"cluster_name"`
	Generation       Generation       `json:"generation"`
	Term             uint64           `json:"term"`  // the Raft term of the entry at Index
	Index            uint64           `json:"index"` // the index of the last applied entry
	LeaderEpoch      LeaderEpoch      `json:"leader_epoch"`
	Leader           NodeID           `json:"leader"` // the node that committed LeaderEpoch
	LeaderInc        IncarnationID    `json:"leader_incarnation"`
	Epoch            Epoch            `json:"epoch"` // the highest epoch that has been allocated
	Config           ConfigVersion    `json:"config_version"`
	Members          []Member         `json:"members"`
	Roles            []RoleGrant      `json:"roles"`    // one entry for every role ever granted
	Releases         []Release        `json:"releases"` // for each role, why it was last given up
	Exclusive        []ExclusiveLease `json:"exclusive"`
	Maintenance      Maintenance      `json:"maintenance"`
	MaintenanceEpoch Epoch            `json:"maintenance_epoch"`
	Feature          FeatureVersion   `json:"feature_version"`
	RemovedIDs       []NodeID         `json:"removed_ids"`

	// The following fields are empty until feature version 2 is active.
	MaintenanceNote MaintenanceNote `json:"maintenance_note,omitzero"`
	Revoked         []Revocation    `json:"revoked,omitempty"` // sorted by id
	Rotation        Rotation        `json:"rotation,omitzero"`
	// Founded is the generation in which the Raft log was last started afresh. Use FoundedGeneration to read it.
	Founded Generation `json:"founded,omitempty"`

	// The following fields are sorted by id, and empty until feature version 3 is active.
	ServiceTokens []ServiceToken `json:"service_tokens,omitempty"`
	Cutoffs       []Cutoff       `json:"cutoffs,omitempty"`
}

// Initialised reports whether InitCluster has been applied.
func (v View) Initialised() bool { return !v.ClusterID.IsZero() }

// Role returns the grant of a role. A role that was never granted is vacant and has epoch 0.
func (v View) Role(r Role) RoleGrant {
	for _, g := range v.Roles {
		if g.Role == r {
			return g
		}
	}
	return RoleGrant{Role: r}
}

// KnownRoles returns the built-in roles of the active feature version and the custom ones that were ever granted, in number order.
func (v View) KnownRoles() []Role {
	roles := slices.DeleteFunc(BuiltinRoles(), func(r Role) bool { return r.Feature() > v.Feature })
	for _, g := range v.Roles {
		if g.Role.Custom() {
			roles = append(roles, g.Role)
		}
	}
	return roles
}

// Release returns the record of why a role was last given up, and reports whether there is one.
func (v View) Release(r Role) (Release, bool) {
	for _, x := range v.Releases {
		if x.Role == r {
			return x, true
		}
	}
	return Release{}, false
}

// Member returns the member entry of a node.
func (v View) Member(n NodeID) (Member, bool) {
	for _, m := range v.Members {
		if m.Node == n {
			return m, true
		}
	}
	return Member{}, false
}

// Held returns the exclusive operation of the given kind that is in progress, and reports whether there is one.
func (v View) Held(s Scope) (ExclusiveLease, bool) {
	for _, x := range v.Exclusive {
		if x.Scope == s {
			return x, true
		}
	}
	return ExclusiveLease{}, false
}

// Abandoned reports whether an exclusive operation can no longer be completed by its owner. That happens when
// the owner leaves the cluster, restarts, or loses the coordinator role under which it began the operation.
// It never happens because of a timeout. Whoever takes the operation over must find out how far it got.
func (v View) Abandoned(x ExclusiveLease) bool {
	m, _ := v.Member(x.Owner)
	role, _ := x.Scope.Coordinator()
	return x.abandoned(m, v.Role(role))
}

func (x ExclusiveLease) abandoned(owner Member, coordinator RoleGrant) bool {
	if owner.Node != x.Owner || owner.Incarnation != x.Incarnation {
		return true
	}
	_, coordinated := x.Scope.Coordinator()
	return coordinated && (!coordinator.HeldBy(x.Owner, x.Incarnation) || coordinator.Epoch > x.Epoch)
}

// Tombstoned reports whether the node was removed and may therefore never rejoin.
func (v View) Tombstoned(n NodeID) bool { return slices.Contains(v.RemovedIDs, n) }
