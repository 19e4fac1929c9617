// This file validates and applies the commands of feature version 2, and checks the invariants of their state.

package fsm

import (
	"errors"
	"slices"
)

// maxRecovered limits the generation and epoch that a recovery may set, to keep them far below the maximum of
// PostgreSQL's bigint.
const maxRecovered = 1 << 62

func (n MaintenanceNote) check() error {
	if n.Until != 0 && n.Until <= n.Since {
		return errors.New("the maintenance ends before it begins")
	}
	return errors.Join(checkLabel("reason", n.Reason, MaxReason), checkLabel("operator name", n.By, MaxBy))
}

func (c DeclareMaintenance) check() error {
	if !c.State.Valid() {
		return errNoValue
	}
	if c.State == Normal && c.Note.Until != 0 {
		return errors.New("the maintenance state Normal cannot have an expiry time")
	}
	return c.Note.check()
}

func (c DeclareMaintenance) apply(b *body, _ entry) (Result, *Rejection) {
	if c.ExpectedEpoch != b.MaintenanceEpoch {
		return Result{}, staleEpoch("maintenance", c.ExpectedEpoch, b.MaintenanceEpoch)
	}
	b.Maintenance, b.MaintenanceNote, b.MaintenanceEpoch = c.State, c.Note, b.nextEpoch()
	return Result{Epoch: b.MaintenanceEpoch}, nil
}

func (c RevokeCertificate) check() error {
	if c.Revocation.Expires == 0 {
		return errors.New("a revocation must have an expiry")
	}
	return checkIDs(!c.Revocation.ID.IsZero())
}

func (c RevokeCertificate) apply(b *body, _ entry) (Result, *Rejection) {
	return b.revoke(c.Revocation, c.Now)
}

func (b *body) revoke(r Revocation, now UnixMilli) (Result, *Rejection) {
	if _, known := slices.BinarySearchFunc(b.Revoked, r, compareRevocations); known {
		return Result{NoOp: true}, nil
	}
	// Remove expired entries only when the list is full, so that a proposer with a wrong clock rarely drops a valid
	// entry.
	if len(b.Revoked) >= MaxRevoked {
		b.Revoked = slices.DeleteFunc(b.Revoked, func(old Revocation) bool { return old.Expires < now })
	}
	if len(b.Revoked) >= MaxRevoked {
		return Result{}, reject(RejectBound, "the cluster has its maximum of %d revoked certificates", MaxRevoked)
	}
	i, _ := slices.BinarySearchFunc(b.Revoked, r, compareRevocations)
	b.Revoked = slices.Insert(b.Revoked, i, r)
	return Result{}, nil
}

func compareRevocations(x, y Revocation) int { return slices.Compare(x.ID[:], y.ID[:]) }

func (r Rotation) check() error {
	if r.From == r.To {
		return errors.New("the old and the new certificate authority are the same")
	}
	return checkIDs(!r.From.IsZero(), !r.To.IsZero())
}

func (c RotateAuthority) check() error { return c.Rotation.check() }

func (c RotateAuthority) apply(b *body, _ entry) (Result, *Rejection) {
	i, held := b.scope(TrustRootRotation)
	if !held || b.Exclusive[i].Epoch != c.Epoch || b.abandoned(b.Exclusive[i]) {
		return Result{}, reject(RejectNotOwner, "%s is not held under epoch %d", TrustRootRotation, c.Epoch)
	}
	switch {
	case b.Rotation != c.Rotation && b.Rotation != Rotation{}:
		return Result{}, reject(RejectHeld, "the rotation to authority %s is not finished", b.Rotation.To)
	case c.Retire == 0:
		b.Rotation = c.Rotation
		return Result{}, nil
	case b.Rotation != c.Rotation:
		return Result{}, reject(RejectMember, "no rotation to authority %s has begun", c.Rotation.To)
	}
	b.Rotation = Rotation{}
	_, rej := b.revoke(Revocation{ID: c.Rotation.From, Expires: c.Retire}, c.Now)
	return Result{}, rej
}

func (c RaiseGeneration) check() error {
	if c.To <= c.Expected || c.To > maxRecovered || c.MinEpoch > maxRecovered {
		return errors.New("the new generation is not higher than the old one, or a counter is out of range")
	}
	return nil
}

func (c RaiseGeneration) apply(b *body, _ entry) (Result, *Rejection) {
	if c.Expected != b.Generation {
		return Result{}, reject(RejectStaleEpoch, "the generation is %d, not %d", b.Generation, c.Expected)
	}
	b.Generation, b.Epoch = c.To, max(b.Epoch, c.MinEpoch)
	if c.Refound {
		b.Founded = c.To
	}
	// Vacate every role, including those without an owner, to overwrite the recorded reason for the last vacancy.
	// The leader would not assign a role while that reason says that the database's epoch is ahead of Raft's.
	for _, g := range b.Roles {
		b.vacate(g, CodeGenerationRaised, "a recovery raised the generation")
	}
	return Result{Epoch: b.Epoch}, nil
}

// checkFeature2 checks the invariants of the fields that feature version 2 added.
func (b *body) checkFeature2() error {
	if b.Feature < Feature2 {
		if b.MaintenanceNote != (MaintenanceNote{}) || len(b.Revoked) > 0 || b.Rotation != (Rotation{}) || b.Founded != 0 {
			return errors.New("the coordination state has fields of a feature version that is not active")
		}
		return nil
	}
	if len(b.Revoked) > MaxRevoked || !strictlySorted(b.Revoked, compareRevocations) || b.Founded > b.Generation {
		return errors.New("the list of revocations is too long or not sorted, or the founding generation is above the current one")
	}
	if b.Rotation != (Rotation{}) {
		if err := b.Rotation.check(); err != nil {
			return err
		}
	}
	return b.MaintenanceNote.check()
}
