// This file stops an operator with an outdated fleet folder or forgeyard binary from undoing newer changes.

package plan

import (
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
)

// ErrOutdated means that this copy of the fleet's folder lacks changes that the fleet already has.
var ErrOutdated = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-007", Message: "this copy of the fleet folder is outdated",
	Hint: getCurrentCopy + "; to undo the other copy's changes on purpose, add --use-this-folder",
}

const (
	getCurrentCopy      = "get the current copy from your colleague, or with: forgeyard fleet restore RECOVERY-FILE --folder-only --dir NEW"
	nodeCertificatePath = "/var/lib/forgeyard/identity/node.crt"
)

// observed returns all inspected machines without duplicates, starting with those that run a daemon. These come
// first because every fleet command inspects them, so they have recorded every change to the fleet folder.
func (f Facts) observed() []Machine {
	return slices.Concat(f.Daemons, slices.DeleteFunc(slices.Clone(f.Machines), func(m Machine) bool { return m.Has(setup.Daemon) }))
}

// Outdated returns an error if this copy of the fleet's folder lacks a change that was applied to the machines from another copy.
func (f Facts) Outdated() error {
	for _, m := range f.observed() {
		if m.IsOurs() && !f.Versions.Include(m.State.Version) {
			return ErrOutdated.Because("this folder lacks a change that %s got from another copy of the fleet folder (%s); nothing was changed",
				m.Host, m.State.Version.Made)
		}
	}
	// The `forgeyard pki` commands change the fleet folder without recording a new
	// folder version. They do upload the folder for backup, so use that uploaded copy to detect their changes.
	if slices.ContainsFunc(f.Daemons, func(m Machine) bool { return m.OtherBackup }) {
		return ErrOutdated.Because("the fleet's backup holds another copy of the fleet's folder, with changes that this folder lacks; nothing was changed")
	}
	return nil
}

var errOlderProgram = &cluster.Error{Kind: cluster.MembershipConflict, Code: "FY-FLEET-009", Message: "this program is older than the fleet"}

// refuseOlderProgram returns an error if a machine has a newer feature version than this binary. An older
// binary would generate only the files that it knows, and delete those that the newer version added.
func (f Facts) refuseOlderProgram() error {
	for _, m := range f.observed() {
		if m.IsOurs() && m.State.Feature > fsm.LatestFeature() {
			return errOlderProgram.Because("%s runs Forgeyard %s, but this program would install the systemd units of %s; nothing was changed",
				m.Host, features.Release(m.State.Feature), features.Release(fsm.LatestFeature())).
				Hinted("repeat the command with the newer program, which is /opt/forgeyard/current on %s", m.Host)
		}
	}
	return nil
}

// NextRound returns a setup.Version.Round that is higher than the fleet folder's and every observed
// machine's. A folder with this Round supersedes the folder versions that the machines have recorded.
func (f Facts) NextRound() int {
	round := f.Versions.Current().Round
	for _, m := range f.observed() {
		round = max(round, m.State.Version.Round)
	}
	return round + 1
}

// keepIdentities returns an error if this copy of the fleet's folder has an outdated node identity for
// a daemon. That happens if the daemon was restored, or its machine replaced, after the copy was made.
// The error cannot be overridden, because a daemon cannot start under another node's identity.
func (f Facts) keepIdentities() error {
	for _, m := range f.Daemons {
		i := slices.IndexFunc(m.Files, func(file File) bool { return file.Path == nodeCertificatePath })
		fromAFolder := m.IsOurs() && m.State.Member && m.actionFor(nodeCertificatePath, false) == Update
		if fromAFolder && i >= 0 && m.State.Node != machine.NodeOf(m.Files[i].Content) {
			return ErrOutdated.Because("the daemon on %s was restored or replaced since this copy of the fleet folder was made; nothing was changed", m.Host).
				Hinted(getCurrentCopy)
		}
	}
	return nil
}

// Versioned protects a plan against outdated copies of the fleet folder. If this copy is outdated, the returned plan
// has a refusal and no steps. Otherwise the plan records the folder's version on the machines before it changes
// anything. Older copies are then refused even if the command is interrupted, so they cannot undo its changes.
func Versioned(f Facts, p Plan) Plan {
	outdated, refusal := f.Outdated(), f.keepIdentities()
	if refusal == nil && !f.UseThisFolder {
		refusal = outdated
	}
	if refusal != nil { // Report an outdated folder first, because it explains the other problems.
		p.Refusal = nil
		p.refuse(refusal)
	}
	if p.Refusal != nil {
		p.Steps = nil
		return p
	}
	var first []Step
	if outdated != nil {
		first = []Step{{Kind: NewVersion, Round: f.NextRound()}}
	} else if slices.ContainsFunc(p.Steps, p.outdatesCopies) {
		first = []Step{{Kind: NewVersion, Round: f.Versions.Current().Round}}
	}
	isNew := first != nil
	for _, m := range f.observed() {
		behind := isNew || m.State.Version.ID != f.Versions.Current().ID
		if behind && (m.IsOurs() || p.has(Install, m.Host)) {
			first = append(first, Step{Kind: RecordVersion, Host: m.Host, OnFailure: p.onUnrecorded(m)})
		}
	}
	p.Steps = append(first, p.Steps...)
	return p
}

// onUnrecorded returns how to handle a failure to record the fleet folder's version on machine m, as
// when its disk is full. It returns Stop if the plan installs anything on m, and Warn otherwise.
func (p Plan) onUnrecorded(m Machine) operation.OnFailure {
	if p.has(Install, m.Host) || p.has(InstallCertificates, m.Host) || p.has(InstallKeys, m.Host) {
		return operation.Stop
	}
	return operation.Warn
}

// outdatesCopies reports whether step s makes every other copy of the fleet folder outdated. It does
// if running `fleet apply` from such a copy would undo the step.
func (p Plan) outdatesCopies(s Step) bool {
	if s.Kind == Install {
		return slices.ContainsFunc(p.Host(s.Host).Changes, func(c Change) bool { return c.Action != Keep })
	}
	return slices.Contains([]Kind{RenewCertificates, AddKey, Forget, SwitchOff, Edited}, s.Kind)
}
