// Feature versions: their commands and facts, and the rule that keeps them out of the log until they are active.

package fsm

// Feature2 adds maintenance notes, revoked certificates, authority rotation,
// raised generations and custom roles. A member supports the feature versions
// up to its Protocol.Max.
const Feature2 FeatureVersion = 2

// Feature3 adds the SourceCoordinator, service tokens, cutoffs, and what older daemons would ignore in the database,
// such as pools of agents.
const Feature3 FeatureVersion = 3

// Feature4 adds no command and no state to Raft. It guards what older daemons would ignore or delete in the database
// and the artifact store, such as stored secrets and the newer fields of services.
const Feature4 FeatureVersion = 4

// Feature5 also adds nothing to Raft. It guards what daemons of feature version 4 would ignore or delete, such as
// protected jobs, pushed images and the volumes of services.
const Feature5 FeatureVersion = 5

// Feature6 adds nothing to Raft either. It guards what daemons of feature version 5 would ignore or delete, such as the
// newer settings of containers and volumes.
const Feature6 FeatureVersion = 6

// Feature7 adds nothing to Raft either. It guards what daemons of feature version 6 would ignore or misread, such as
// the sequence of snapshots and the fleet's own notifications.
const Feature7 FeatureVersion = 7

// Feature8 adds nothing to Raft either. It guards what daemons of feature version 7 would reject or misread, such as
// the measurements in health reports and the histories of backups.
const Feature8 FeatureVersion = 8

// Feature9 adds nothing to Raft either. It guards the messages and stored formats that daemons of feature version 8 would
// reject or misread.
const Feature9 FeatureVersion = 9

// LatestFeature returns the highest feature version that this build supports.
func LatestFeature() FeatureVersion { return Feature9 }

// The commands of feature version 2.
const (
	KindDeclareMaintenance CommandKind = 13
	KindRevokeCertificate  CommandKind = 14
	KindRotateAuthority    CommandKind = 15
	KindRaiseGeneration    CommandKind = 16
)

// Limits of the facts of feature version 2.
const (
	MaxRevoked = 1024 // revoked certificates and retired authorities that have not expired
	MaxBy      = 96   // bytes of the name of who set a maintenance state
)

// CodeGenerationRaised is the release code of the roles that RaiseGeneration vacates.
const CodeGenerationRaised = "FY-ROLE-027"

// RequiredFeature returns the feature version that must be active before c is
// proposed. An older replica stops at a command that it cannot decode, so a
// rejection by Apply would come too late: every engine checks this first.
func RequiredFeature(c Command) FeatureVersion {
	var role Role
	switch c := c.(type) {
	case DeclareMaintenance, RevokeCertificate, RotateAuthority, RaiseGeneration:
		return Feature2
	case AddServiceToken, RemoveServiceToken, SetCutoff:
		return Feature3
	case AssignRole:
		role = c.Role
	case BumpEpoch:
		role = c.Role
	case ReleaseRole:
		role = c.Role
	}
	return role.Feature()
}

// Admits returns nil when the active feature version allows c, else a *Rejection.
func (v View) Admits(c Command) error {
	if r := admits(v.Feature, c); r != nil {
		return r
	}
	return nil
}

func admits(active FeatureVersion, c Command) *Rejection {
	if need := RequiredFeature(c); need > active {
		return reject(RejectUnsupported, "%s needs feature version %d, and %d is active", c.Kind(), need, active)
	}
	return nil
}

// Unsupporting returns the members whose builds do not support a feature version.
func (v View) Unsupporting(f FeatureVersion) []Member {
	var out []Member
	for _, m := range v.Members {
		if !m.Protocol.supports(f) {
			out = append(out, m)
		}
	}
	return out
}

// FoundedGeneration is the generation at which this Raft history began. Only
// the recovery of a lost quorum raises it. It is 0 before InitCluster.
func (v View) FoundedGeneration() Generation {
	return max(v.Founded, min(v.Generation, FirstGeneration))
}

// UnixMilli is a wall-clock time that a proposer supplied; 0 is none. Apply only compares it.
type UnixMilli uint64

// MaintenanceNote explains the current maintenance state.
type MaintenanceNote struct {
	Reason string    `json:"reason" cbor:"1,keyasint"` // at most MaxReason bytes
	By     string    `json:"by" cbor:"2,keyasint"`     // at most MaxBy bytes
	Since  UnixMilli `json:"since_ms" cbor:"3,keyasint"`
	Until  UnixMilli `json:"until_ms,omitempty" cbor:"4,keyasint"` // the leader commits Normal after it; 0: never
}

// Revocation is a certificate, or a whole authority, that no member accepts.
type Revocation struct {
	ID      CertificateID `json:"id" cbor:"1,keyasint"`
	Expires UnixMilli     `json:"expires_ms" cbor:"2,keyasint"` // when the certificate expires anyway
}

// Rotation is a change of the certificate authority that has begun; zero when none has.
type Rotation struct {
	From CertificateID `json:"from" cbor:"1,keyasint"`
	To   CertificateID `json:"to" cbor:"2,keyasint"`
}

// DeclareMaintenance is SetMaintenance with a note. It also replaces the note of an unchanged state.
type DeclareMaintenance struct {
	ExpectedEpoch Epoch           `cbor:"1,keyasint"` // current MaintenanceEpoch
	State         Maintenance     `cbor:"2,keyasint"`
	Note          MaintenanceNote `cbor:"3,keyasint"`
}

// RevokeCertificate adds a revocation. When the list is full, entries that expired before Now make room.
type RevokeCertificate struct {
	Revocation Revocation `cbor:"1,keyasint"`
	Now        UnixMilli  `cbor:"2,keyasint"`
}

// RotateAuthority records that every member trusts Rotation.To. With Retire it
// ends that rotation and revokes Rotation.From until Retire, the old authority's
// expiry. Epoch is that of the TrustRootRotation scope, which must be held.
type RotateAuthority struct {
	Epoch    Epoch     `cbor:"1,keyasint"`
	Rotation Rotation  `cbor:"2,keyasint"`
	Retire   UnixMilli `cbor:"3,keyasint"`
	Now      UnixMilli `cbor:"4,keyasint"`
}

// RaiseGeneration begins a recovery generation and vacates every role, so that
// each is granted again under it. The epoch counter rises to at least MinEpoch.
type RaiseGeneration struct {
	Expected Generation `cbor:"1,keyasint"`
	To       Generation `cbor:"2,keyasint"`
	MinEpoch Epoch      `cbor:"3,keyasint"`
	Refound  bool       `cbor:"4,keyasint"` // a lost quorum was recovered: To becomes the founded generation
}

// Kind is the number of the command in the codec; each of these implements Command.
func (DeclareMaintenance) Kind() CommandKind { return KindDeclareMaintenance }
func (RevokeCertificate) Kind() CommandKind  { return KindRevokeCertificate }
func (RotateAuthority) Kind() CommandKind    { return KindRotateAuthority }
func (RaiseGeneration) Kind() CommandKind    { return KindRaiseGeneration }
