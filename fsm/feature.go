// This file defines the feature versions, and the Raft commands that feature version 2 added. A
// command must not enter the Raft log until its feature version is active.

package fsm

// Feature2 adds maintenance notes, revoked certificates, authority rotation,
// raised generations and custom roles. A member supports the feature versions
// up to its Protocol.Max.
const Feature2 FeatureVersion = 2

// Feature3 adds the SourceCoordinator, service tokens and cutoffs. It also enables data in the database that older
// daemons would ignore, such as pools of agents.
const Feature3 FeatureVersion = 3

// Feature4 adds no command and no state to Raft. It enables data in the database and the artifact store that older
// daemons would ignore or delete, such as stored secrets and the newer fields of services.
const Feature4 FeatureVersion = 4

// Feature5 adds no Raft commands or state. It allows new kinds of data to be stored, such as protected jobs,
// pushed images and the volumes of services. Daemons of feature version 4 would ignore or delete that data.
const Feature5 FeatureVersion = 5

// Feature6 adds nothing to Raft. It enables data that daemons of feature version 5 would ignore or delete, such as the
// newer settings of containers and volumes.
const Feature6 FeatureVersion = 6

// Feature7 adds no Raft commands. It enables data that daemons of feature version 6 would ignore or
// misread, such as the sequence numbers of backups and notifications about the fleet itself.
const Feature7 FeatureVersion = 7

// Feature8 adds nothing to Raft. It enables data that daemons of feature version 7 would reject or misread, such as the
// measurements in health reports and the histories of backups.
const Feature8 FeatureVersion = 8

// Feature9 adds nothing to Raft. It enables messages and stored formats that daemons of feature version 8 would reject
// or misread.
const Feature9 FeatureVersion = 9

// Feature10 adds nothing to Raft. It enables messages and stored formats that daemons of feature version 9 would reject
// or misread.
const Feature10 FeatureVersion = 10

// Feature11 adds nothing to Raft. It enables messages and stored formats that daemons of feature version 10 would reject
// or misread.
const Feature11 FeatureVersion = 11

// Feature12 adds nothing to Raft. It enables messages and stored formats that daemons of feature version 11 would
// reject or misread.
const Feature12 FeatureVersion = 12

// Feature13 adds nothing to Raft. It enables messages and stored formats that daemons of feature version 12 would
// reject or misread.
const Feature13 FeatureVersion = 13

// Feature14 adds nothing to Raft. It enables messages and stored formats that daemons of feature version 13 would
// reject or misread.
const Feature14 FeatureVersion = 14

// LatestFeature returns the highest feature version that this binary supports.
func LatestFeature() FeatureVersion { return Feature14 }

// These are the kinds of command that feature version 2 added.
const (
	KindDeclareMaintenance CommandKind = 13
	KindRevokeCertificate  CommandKind = 14
	KindRotateAuthority    CommandKind = 15
	KindRaiseGeneration    CommandKind = 16
)

// These are the limits of the state that feature version 2 added.
const (
	MaxRevoked = 1024 // the maximum number of unexpired revoked certificates and retired authorities
	MaxBy      = 96   // the maximum length of an operator's name, in bytes
)

// CodeGenerationRaised is the reason that is recorded for each role that RaiseGeneration takes from its owner.
const CodeGenerationRaised = "FY-ROLE-027"

// RequiredFeature returns the feature version that must be active before c is proposed. Every backend checks this
// before it appends an entry. A rejection by Apply would come too late, because an older replica stops at a command
// that it cannot decode.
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

// Admits returns nil if the active feature version allows c, and a *Rejection otherwise.
func (v View) Admits(c Command) error {
	if r := admits(v.Feature, c); r != nil {
		return r
	}
	return nil
}

func admits(active FeatureVersion, c Command) *Rejection {
	if need := RequiredFeature(c); need > active {
		return reject(RejectUnsupported, "%s needs feature version %d, but only version %d is active", c.Kind(), need, active)
	}
	return nil
}

// Unsupporting returns the members whose binaries do not support feature version f.
func (v View) Unsupporting(f FeatureVersion) []Member {
	var out []Member
	for _, m := range v.Members {
		if !m.Protocol.supports(f) {
			out = append(out, m)
		}
	}
	return out
}

// FoundedGeneration returns the recovery generation in which the current Raft log was created. Only
// the recovery from a lost quorum raises it. It is 0 before InitCluster.
func (v View) FoundedGeneration() Generation {
	return max(v.Founded, min(v.Generation, FirstGeneration))
}

// UnixMilli is a wall-clock time, in milliseconds, that was supplied by a proposer. 0 means that it is unset. Apply
// only compares such times, and never reads a clock.
type UnixMilli uint64

// MaintenanceNote explains the current maintenance state.
type MaintenanceNote struct {
	Reason string    `json:"reason" cbor:"1,keyasint"` // at most MaxReason bytes
	By     string    `json:"by" cbor:"2,keyasint"`     // who set the maintenance state; at most MaxBy bytes
	Since  UnixMilli `json:"since_ms" cbor:"3,keyasint"`
	Until  UnixMilli `json:"until_ms,omitempty" cbor:"4,keyasint"` // when the leader ends the maintenance automatically; 0 means never
}

// Revocation identifies a certificate, or a whole authority, that members must refuse.
type Revocation struct {
	ID      CertificateID `json:"id" cbor:"1,keyasint"`
	Expires UnixMilli     `json:"expires_ms" cbor:"2,keyasint"` // when the certificate itself expires
}

// Rotation describes a change of the certificate authority that is in progress. It is zero if there is none.
type Rotation struct {
	From CertificateID `json:"from" cbor:"1,keyasint"`
	To   CertificateID `json:"to" cbor:"2,keyasint"`
}

// DeclareMaintenance is like SetMaintenance, but also stores a note. It replaces the note even if the state is
// unchanged.
type DeclareMaintenance struct {
	ExpectedEpoch Epoch           `cbor:"1,keyasint"` // the current MaintenanceEpoch
	State         Maintenance     `cbor:"2,keyasint"`
	Note          MaintenanceNote `cbor:"3,keyasint"`
}

// RevokeCertificate adds a revocation. If the list is full, entries that expired before Now are removed first.
type RevokeCertificate struct {
	Revocation Revocation `cbor:"1,keyasint"`
	Now        UnixMilli  `cbor:"2,keyasint"`
}

// RotateAuthority records a step in rotating the certificate authority. If Retire is zero, it records that every member trusts
// the new authority, Rotation.To. Otherwise it completes the rotation, and revokes the old authority, Rotation.From, until
// that expires at the time Retire. Epoch must be the epoch of the exclusive operation that holds the TrustRootRotation lock.
type RotateAuthority struct {
	Epoch    Epoch     `cbor:"1,keyasint"`
	Rotation Rotation  `cbor:"2,keyasint"`
	Retire   UnixMilli `cbor:"3,keyasint"`
	Now      UnixMilli `cbor:"4,keyasint"`
}

// RaiseGeneration raises the cluster's [Generation] after a disaster recovery. It vacates every role, so that each is
// granted again in the new generation. The epoch counter rises to at least MinEpoch.
type RaiseGeneration struct {
	Expected Generation `cbor:"1,keyasint"`
	To       Generation `cbor:"2,keyasint"`
	MinEpoch Epoch      `cbor:"3,keyasint"`
	// Refound is set when the cluster is recovered after losing its quorum, which starts a new Raft log.
	// The generation in the field To then also becomes the cluster's View.FoundedGeneration.
	Refound bool `cbor:"4,keyasint"`
}

// Kind implements [Command], as do the following methods.
func (DeclareMaintenance) Kind() CommandKind { return KindDeclareMaintenance }
func (RevokeCertificate) Kind() CommandKind  { return KindRevokeCertificate }
func (RotateAuthority) Kind() CommandKind    { return KindRotateAuthority }
func (RaiseGeneration) Kind() CommandKind    { return KindRaiseGeneration }
