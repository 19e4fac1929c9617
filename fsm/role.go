// This file defines the enumerations: roles, exclusive scopes, the roles and states of members, and maintenance states.

package fsm

import (
	"fmt"
	"strconv"
	"strings"
)

// Role is a responsibility that at most one process in the fleet has at a time. The zero value means no role.
type Role uint8

// These are the built-in roles. Their numbers appear in the log and in database locks, so they must never be reused.
const (
	SchedulerLeader       Role = 1
	ReleaseCoordinator    Role = 2
	DeploymentCoordinator Role = 3
	MigrationCoordinator  Role = 4
	SourceCoordinator     Role = 5 // needs Feature3
)

// FirstCustomRole is the lowest of the role numbers 128 to 255, which are
// reserved for embedders. They can be granted once Feature2 is active.
const FirstCustomRole Role = 128

// Custom reports whether the role was defined by an embedder. The name of such a role is "Role(N)".
func (r Role) Custom() bool { return r >= FirstCustomRole }

// Feature returns the feature version that introduced the role. Until that version is active, the role
// must not be granted or named in messages to other members.
func (r Role) Feature() FeatureVersion {
	switch {
	case r.Custom():
		return Feature2
	case r == SourceCoordinator:
		return Feature3
	}
	return 0
}

// BuiltinRoles returns every built-in role in number order.
func BuiltinRoles() []Role { return append(Roles(), SourceCoordinator) }

// Roles returns the built-in roles that every feature version has, in number order.
func Roles() []Role {
	return []Role{SchedulerLeader, ReleaseCoordinator, DeploymentCoordinator, MigrationCoordinator}
}

var roleNames = map[Role]string{
	SchedulerLeader: "SchedulerLeader", ReleaseCoordinator: "ReleaseCoordinator",
	DeploymentCoordinator: "DeploymentCoordinator", MigrationCoordinator: "MigrationCoordinator",
	SourceCoordinator: "SourceCoordinator",
}

// Scope identifies a kind of exclusive operation. Only one operation of each kind may run in the cluster at a time, whatever it acts on.
type Scope uint8

// These are the exclusive scopes.
const (
	ReleaseChannelPromotion Scope = 1
	ClusterMigration        Scope = 2
	TrustRootRotation       Scope = 3
	GlobalGcCoordination    Scope = 4
	DeploymentGlobalSwitch  Scope = 5
)

var scopeNames = map[Scope]string{
	ReleaseChannelPromotion: "ReleaseChannelPromotion", ClusterMigration: "ClusterMigration",
	TrustRootRotation: "TrustRootRotation", GlobalGcCoordination: "GlobalGcCoordination",
	DeploymentGlobalSwitch: "DeploymentGlobalSwitch",
}

// Coordinator returns the role that a process must own in order to run an exclusive operation of this scope. It returns
// false if any Active member may run it.
func (s Scope) Coordinator() (Role, bool) {
	switch s {
	case ReleaseChannelPromotion:
		return ReleaseCoordinator, true
	case ClusterMigration:
		return MigrationCoordinator, true
	case DeploymentGlobalSwitch:
		return DeploymentCoordinator, true
	}
	return 0, false
}

// Scopes returns every scope in number order.
func Scopes() []Scope {
	return []Scope{ReleaseChannelPromotion, ClusterMigration, TrustRootRotation, GlobalGcCoordination, DeploymentGlobalSwitch}
}

// MemberRole says how a member takes part in consensus.
type MemberRole uint8

// A Voter counts towards the quorum, a Learner receives the log without voting, and an Observer only reads views.
const (
	Voter    MemberRole = 1
	Learner  MemberRole = 2
	Observer MemberRole = 3
)

var memberRoleNames = map[MemberRole]string{Voter: "Voter", Learner: "Learner", Observer: "Observer"}

// MemberState is the stage of a member's lifecycle.
type MemberState uint8

// These are the states of a member, in their usual order. A Draining member can also become Active again, and a forced
// removal is possible in any state.
const (
	Joining  MemberState = 1
	Active   MemberState = 2
	Draining MemberState = 3
	Leaving  MemberState = 4
	Removed  MemberState = 5
)

var memberStateNames = map[MemberState]string{
	Joining: "Joining", Active: "Active", Draining: "Draining", Leaving: "Leaving", Removed: "Removed",
}

// Maintenance is the cluster-wide maintenance state. The cluster is in exactly one at a time.
type Maintenance uint8

// These are the maintenance states.
const (
	Normal             Maintenance = 1
	ReadOnly           Maintenance = 2
	NoScheduling       Maintenance = 3
	NoReleasePromotion Maintenance = 4
	FullMaintenance    Maintenance = 5
)

var maintenanceNames = map[Maintenance]string{
	Normal: "Normal", ReadOnly: "ReadOnly", NoScheduling: "NoScheduling",
	NoReleasePromotion: "NoReleasePromotion", FullMaintenance: "FullMaintenance",
}

func (r Role) String() string        { return enumName("Role", roleNames, r) }
func (s Scope) String() string       { return enumName("Scope", scopeNames, s) }
func (r MemberRole) String() string  { return enumName("MemberRole", memberRoleNames, r) }
func (s MemberState) String() string { return enumName("MemberState", memberStateNames, s) }
func (m Maintenance) String() string { return enumName("Maintenance", maintenanceNames, m) }

// Valid reports whether the role is a built-in or a custom one.
func (r Role) Valid() bool { return roleNames[r] != "" || r.Custom() }

// Valid reports whether the value is one of the defined constants.
func (s Scope) Valid() bool { return scopeNames[s] != "" }

// Valid reports whether the value is one of the defined constants.
func (r MemberRole) Valid() bool { return memberRoleNames[r] != "" }

// Valid reports whether the value is one of the defined constants.
func (s MemberState) Valid() bool { return memberStateNames[s] != "" }

// Valid reports whether the value is one of the defined constants.
func (m Maintenance) Valid() bool { return maintenanceNames[m] != "" }

// ParseRole parses the name of a role.
func ParseRole(s string) (Role, error) {
	n, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimPrefix(s, "Role("), ")"), 10, 8)
	if r := Role(n); err == nil && r.Custom() && r.String() == s {
		return r, nil
	}
	return parseEnum("role", roleNames, s)
}

// ParseScope parses the name of a scope.
func ParseScope(s string) (Scope, error) { return parseEnum("exclusive scope", scopeNames, s) }

// ParseMemberRole parses the name of a member role.
func ParseMemberRole(s string) (MemberRole, error) {
	return parseEnum("member role", memberRoleNames, s)
}

// ParseMaintenance parses the name of a maintenance state.
func ParseMaintenance(s string) (Maintenance, error) {
	return parseEnum("maintenance state", maintenanceNames, s)
}

// MarshalText returns the value's name.
func (r Role) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// MarshalText returns the value's name.
func (s Scope) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// MarshalText returns the value's name.
func (r MemberRole) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// MarshalText returns the value's name.
func (s MemberState) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// MarshalText returns the value's name.
func (m Maintenance) MarshalText() ([]byte, error) { return []byte(m.String()), nil }

// UnmarshalText parses the name of a role.
func (r *Role) UnmarshalText(b []byte) (err error) { *r, err = ParseRole(string(b)); return }

// UnmarshalText parses a name.
func (s *Scope) UnmarshalText(b []byte) (err error) { *s, err = ParseScope(string(b)); return }

// UnmarshalText parses a name.
func (r *MemberRole) UnmarshalText(b []byte) (err error) {
	*r, err = ParseMemberRole(string(b))
	return
}

// UnmarshalText parses the name of a member state.
func (s *MemberState) UnmarshalText(b []byte) (err error) {
	*s, err = parseEnum("member state", memberStateNames, string(b))
	return
}

// UnmarshalText parses a name.
func (m *Maintenance) UnmarshalText(b []byte) (err error) {
	*m, err = ParseMaintenance(string(b))
	return
}

func enumName[T ~uint8](kind string, names map[T]string, v T) string {
	if n, ok := names[v]; ok {
		return n
	}
	return fmt.Sprintf("%s(%d)", kind, uint8(v))
}

func parseEnum[T ~uint8](what string, names map[T]string, s string) (T, error) {
	for v, n := range names {
		if n == s {
			return v, nil
		}
	}
	return 0, fmt.Errorf("unknown %s %q", what, s)
}
