// This file says which requests the state of a build allows. The API enforces that, and the console shows it first.

package model

import "github.com/forgeyard/forgeyard/cluster/access"

// Refuse returns the error for a request that the build's state rules out.
func (b Build) Refuse(rule string) *access.Fault {
	return ErrState.Because("build %s#%d is %s; %s", b.Repository, b.Number, b.State, rule).
		Hinted("see: forgeyard build list %s", b.Repository)
}

// CheckRerun returns an error unless the build can be run again.
func (b Build) CheckRerun() error {
	if b.State.Final() {
		return nil
	}
	return b.Refuse("only a finished build can be run again").Hinted("wait for it, or cancel it first")
}

// CheckCancel returns an error unless the build can be cancelled.
func (b Build) CheckCancel() error {
	if b.State.Final() {
		return b.Refuse("it has finished already")
	}
	return nil
}

// ApprovalRule says which builds can be approved.
const ApprovalRule = "only the build of a fork's newest commit can be approved, and only while it is waiting"

// CheckApproval returns an error unless the build waits for an approval.
func (b Build) CheckApproval() error {
	if b.State != Waiting || b.ApprovedBy != "" || b.CancelledBy != "" {
		return b.Refuse(ApprovalRule)
	}
	return nil
}

// RefuseUnseenRef returns the error for a request to build a ref that the fleet does not know.
func RefuseUnseenRef(repository, ref string) error {
	return access.ErrNotFound.Because("the fleet has not seen the ref %.200q of %s", ref, repository).
		Hinted("see: forgeyard build why %s", repository)
}
