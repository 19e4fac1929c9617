// This file defines the commands. Each carries the epoch or version that it expects to find, so that a command based on outdated state is rejected.

package fsm

// CommandKind identifies a command in the encoding. A number must never be reused.
type CommandKind uint8

// These are the kinds of command that every feature version has.
const (
	KindInitCluster       CommandKind = 1
	KindAddLearner        CommandKind = 2
	KindPromoteVoter      CommandKind = 3
	KindRemoveMember      CommandKind = 4
	KindUpdateMember      CommandKind = 5
	KindAssignRole        CommandKind = 6
	KindBumpEpoch         CommandKind = 7
	KindReleaseRole       CommandKind = 8
	KindSetMaintenance    CommandKind = 9
	KindStartExclusive    CommandKind = 10
	KindCompleteExclusive CommandKind = 11
	KindActivateFeature   CommandKind = 12
)

var kindNames = map[CommandKind]string{
	KindInitCluster: "InitCluster", KindAddLearner: "AddLearner", KindPromoteVoter: "PromoteVoter",
	KindRemoveMember: "RemoveMember", KindUpdateMember: "UpdateMember", KindAssignRole: "AssignRole",
	KindBumpEpoch: "BumpEpoch", KindReleaseRole: "ReleaseRole", KindSetMaintenance: "SetMaintenance",
	KindStartExclusive: "StartExclusiveOperation", KindCompleteExclusive: "CompleteExclusiveOperation",
	KindActivateFeature: "ActivateFeature", KindDeclareMaintenance: "DeclareMaintenance",
	KindRevokeCertificate: "RevokeCertificate", KindRotateAuthority: "RotateAuthority", KindRaiseGeneration: "RaiseGeneration",
	KindAddServiceToken: "AddServiceToken", KindRemoveServiceToken: "RemoveServiceToken", KindSetCutoff: "SetCutoff",
}

func (k CommandKind) String() string { return enumName("CommandKind", kindNames, k) }

// Command is a request to change the state. Only this package can define commands.
type Command interface {
	Kind() CommandKind
	// check validates the command without looking at the state. It rejects, for example, unknown enum values, zero ids and oversized text.
	check() error
	// apply changes b, which is a private copy of the state. After a rejection the copy is discarded.
	apply(b *body, e entry) (Result, *Rejection)
}

// InitCluster creates the cluster with its id, its name and its first voter. It is rejected if the cluster already
// exists.
type InitCluster struct {
	ClusterID ClusterID `cbor:"1,keyasint"`
	Name      string    `cbor:"2,keyasint"`
	Founder   Member    `cbor:"3,keyasint"` // the first member, which becomes an Active Voter
}

// AddLearner admits a new node as a Learner or an Observer, in the state Joining. It is rejected if the node is a
// member or was ever removed.
type AddLearner struct {
	ExpectedConfig ConfigVersion `cbor:"1,keyasint"`
	Member         Member        `cbor:"2,keyasint"` // its Role must be Learner or Observer
}

// PromoteVoter makes an Active Learner a Voter.
type PromoteVoter struct {
	ExpectedConfig ConfigVersion `cbor:"1,keyasint"`
	Node           NodeID        `cbor:"2,keyasint"`
}

// RemoveMember removes a member that is Leaving or, with Force, a member in any state. It vacates the member's roles,
// abandons its exclusive operations, and records its id so that it can never rejoin.
type RemoveMember struct {
	ExpectedConfig ConfigVersion `cbor:"1,keyasint"`
	Node           NodeID        `cbor:"2,keyasint"`
	Force          bool          `cbor:"3,keyasint"`
}

// UpdateMember changes a member's entry. ExpectedIncarnation must be the committed incarnation. Setting a new
// Incarnation vacates the roles of the old one. A zero field leaves the corresponding value unchanged.
type UpdateMember struct {
	Node                NodeID        `cbor:"1,keyasint"`
	ExpectedIncarnation IncarnationID `cbor:"2,keyasint"`
	Incarnation         IncarnationID `cbor:"3,keyasint"`
	Name                string        `cbor:"4,keyasint"`
	State               MemberState   `cbor:"5,keyasint"`
	Endpoint            Endpoint      `cbor:"6,keyasint"`
	Agents              Endpoint      `cbor:"7,keyasint"`
	Protocol            VersionRange  `cbor:"8,keyasint"`
	Build               string        `cbor:"9,keyasint"`
}

// AssignRole assigns a role to an Active Voter under a new epoch. Leader must be the current LeaderEpoch, and
// ExpectedEpoch must be the role's current epoch.
type AssignRole struct {
	Leader        LeaderEpoch   `cbor:"1,keyasint"`
	Role          Role          `cbor:"2,keyasint"`
	ExpectedEpoch Epoch         `cbor:"3,keyasint"`
	Owner         NodeID        `cbor:"4,keyasint"`
	Incarnation   IncarnationID `cbor:"5,keyasint"`
}

// BumpEpoch allocates a new epoch, for one of two purposes.
//
// If Role is 0, it records a newly elected leader. Term, Node and Incarnation then describe the new leader, and
// ExpectedEpoch is the epoch of the previous leadership.
//
// Otherwise it renews that role's grant for the same owner, which can no longer use its current epoch.
type BumpEpoch struct {
	Role          Role          `cbor:"1,keyasint"`
	Term          uint64        `cbor:"2,keyasint"` // set only when recording a new leader
	ExpectedEpoch Epoch         `cbor:"3,keyasint"`
	Node          NodeID        `cbor:"4,keyasint"`
	Incarnation   IncarnationID `cbor:"5,keyasint"`
}

// ReleaseRole is the command that leaves a role without an owner. It uses up no epoch. If the owner gives the role up
// voluntarily, the field Leader is zero. If the cluster's leader takes the role away, Leader must be the current LeaderEpoch.
type ReleaseRole struct {
	Leader        LeaderEpoch   `cbor:"1,keyasint"`
	Role          Role          `cbor:"2,keyasint"`
	ExpectedEpoch Epoch         `cbor:"3,keyasint"`
	Node          NodeID        `cbor:"4,keyasint"` // the owner that loses the role
	Incarnation   IncarnationID `cbor:"5,keyasint"`
	Code          string        `cbor:"6,keyasint"`
	Reason        string        `cbor:"7,keyasint"`
}

// SetMaintenance changes the maintenance state, and allocates a new epoch for it.
type SetMaintenance struct {
	ExpectedEpoch Epoch       `cbor:"1,keyasint"` // the current MaintenanceEpoch
	State         Maintenance `cbor:"2,keyasint"`
}

// StartExclusiveOperation acquires a scope, which is a cluster-wide lock for one kind of operation, under a new epoch.
// If the scope has a Coordinator, only the owner of that role may acquire it.
//
// If Abandoned is set, the command instead takes over the abandoned operation with that epoch. The effects of that
// operation are unknown until its new owner has inspected them.
type StartExclusiveOperation struct {
	Scope       Scope         `cbor:"1,keyasint"`
	Owner       NodeID        `cbor:"2,keyasint"`
	Incarnation IncarnationID `cbor:"3,keyasint"`
	Abandoned   Epoch         `cbor:"4,keyasint,omitempty"`
}

// CompleteExclusiveOperation releases the cluster-wide lock (scope) that StartExclusiveOperation acquired. The owner
// and the epoch must match those of the holder.
type CompleteExclusiveOperation struct {
	Scope       Scope         `cbor:"1,keyasint"`
	Owner       NodeID        `cbor:"2,keyasint"`
	Incarnation IncarnationID `cbor:"3,keyasint"`
	Epoch       Epoch         `cbor:"4,keyasint"`
}

// ActivateFeature raises the feature version by one. It is rejected unless every voter supports the new version.
type ActivateFeature struct {
	Expected FeatureVersion `cbor:"1,keyasint"`
	Feature  FeatureVersion `cbor:"2,keyasint"`
}

// Kind implements [Command], as do the following methods.
func (InitCluster) Kind() CommandKind                { return KindInitCluster }
func (AddLearner) Kind() CommandKind                 { return KindAddLearner }
func (PromoteVoter) Kind() CommandKind               { return KindPromoteVoter }
func (RemoveMember) Kind() CommandKind               { return KindRemoveMember }
func (UpdateMember) Kind() CommandKind               { return KindUpdateMember }
func (AssignRole) Kind() CommandKind                 { return KindAssignRole }
func (BumpEpoch) Kind() CommandKind                  { return KindBumpEpoch }
func (ReleaseRole) Kind() CommandKind                { return KindReleaseRole }
func (SetMaintenance) Kind() CommandKind             { return KindSetMaintenance }
func (StartExclusiveOperation) Kind() CommandKind    { return KindStartExclusive }
func (CompleteExclusiveOperation) Kind() CommandKind { return KindCompleteExclusive }
func (ActivateFeature) Kind() CommandKind            { return KindActivateFeature }

// Proposal is the content of a log entry: a command, and a request id that makes it safe to retry.
type Proposal struct {
	Request RequestID
	Command Command
}

// Result is the outcome of an accepted command. Fields that do not apply to the command are zero.
type Result struct {
	Epoch  Epoch         `cbor:"1,keyasint"` // the epoch that the command allocated; for ReleaseRole, the epoch that was given up
	Config ConfigVersion `cbor:"2,keyasint"` // the configuration version after the command
	NoOp   bool          `cbor:"3,keyasint"` // the command was accepted but changed nothing
	Replay bool          `cbor:"-"`          // the request was applied earlier, and this is its original result
}
