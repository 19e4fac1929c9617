// This file plans the steps of `fleet apply`, `fleet move` and `fleet upgrade`.

package plan

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/fsm"
)

// Apply plans `forgeyard fleet apply`. It first renews certificates that are due and starts stopped daemons.
// It then updates one machine at a time: first the daemons (the leader last), then the agents, then the hosts.
func Apply(f Facts, overwrite bool) Plan {
	p := compare(f, overwrite)
	p.refuse(f.refuseOlderProgram())
	p.refuse(f.keepKeys())
	p.refuse(f.NoAdmissions)
	p.refuse(f.refuseLostMembers())
	p.Options = []string{"--uid", strconv.Itoa(f.freeUID())}
	if overwrite {
		p.Options = append(p.Options, "--overwrite")
	}
	p.remarkOnMachines()
	p.renewDue()
	if slices.ContainsFunc(f.Machines, Machine.NeedsTicket) {
		p.add(WriteTickets, "", "")
	}
	if p.Image != "" && slices.ContainsFunc(f.Machines, Machine.IsEmpty) {
		source := slices.IndexFunc(f.Daemons, func(m Machine) bool { return m.State.Image == p.Image })
		p.add(FetchImage, f.Daemons[source].Host, "")
	}
	p.startDaemons(f.Admissions)
	// Mark agents as trusted before they start, so that they never run an untrusted job. This can fail if the operator
	// is running `fleet apply` to repair an unreachable fleet, so ignore a failure and retry at the end of the plan.
	p.trustAgents(operation.Ignore)
	for _, r := range setup.Roles() {
		for _, h := range p.inOrder(r) {
			p.install(h)
			if slices.Contains(h.Restart, r.MainUnit()) {
				p.add(Restart, h.Host, r)
			} else if r != setup.Daemon && len(h.Start) > 0 {
				p.add(Await, h.Host, r)
			}
		}
	}
	if daemons := p.inOrder(setup.Daemon); len(daemons) > 0 {
		for _, h := range daemons {
			p.add(CheckReady, h.Host, setup.Daemon)
		}
		p.add(CompleteVoters, daemons[0].Host, "")
	}
	p.trustAgents(operation.Stop)
	return p
}

func (p *Plan) remarkOnMachines() {
	for _, h := range p.Hosts {
		for _, note := range h.Notes {
			p.Remarks = append(p.Remarks, h.Host+": "+note)
		}
		for _, c := range h.Changes {
			if c.Action == Keep {
				p.Remarks = append(p.Remarks, fmt.Sprintf("%s: keeping %s, which was edited there", h.Host, c.Path))
			}
		}
	}
}

func (p Plan) has(kind Kind, host string) bool {
	return slices.ContainsFunc(p.Steps, func(s Step) bool { return s.Kind == kind && s.Host == host })
}

// install copies a machine's files once, for all of its roles.
func (p *Plan) install(h HostPlan) {
	if h.writes() && !p.has(Install, h.Host) {
		p.add(Install, h.Host, "")
	}
}

// startDaemons starts all daemons before it waits for any, because a single daemon may have no quorum. The exception is the
// first daemon of a new cluster, which must be ready before the others can join it.
func (p *Plan) startDaemons(admissions map[string]setup.Admission) {
	var others []HostPlan
	for _, h := range p.Hosts {
		switch {
		case !slices.Contains(h.Start, setup.DaemonUnit):
		case h.machine.NeedsTicket() && admissions[h.Host] == setup.Founds:
			p.install(h)
			p.add(Await, h.Host, setup.Daemon)
		default:
			others = append(others, h)
		}
	}
	for _, h := range others {
		p.install(h)
	}
	for _, h := range others {
		p.add(Await, h.Host, setup.Daemon)
	}
}

func (p *Plan) trustAgents(onFailure operation.OnFailure) {
	for _, h := range p.inOrder(setup.TrustedAgent) {
		p.Steps = append(p.Steps, Step{Kind: Trust, Host: h.Host, OnFailure: onFailure})
	}
}

// refuseLostMembers returns an error if a cluster member has lost its data. If it were reinstalled, it could vote twice in one Raft term.
func (f Facts) refuseLostMembers() error {
	var members int
	for _, m := range f.Daemons {
		if f.Admissions[m.Host] == setup.Refused {
			members++
		}
	}
	var lost []string
	for _, m := range f.Machines {
		if m.NeedsTicket() && f.Admissions[m.Host] == setup.Refused && m.State.Files[NodeKeyPath] == "" {
			lost = append(lost, m.Host)
		}
	}
	if lost == nil {
		return nil
	}
	refusal := ErrBlocked.Because("%s was a member of the cluster, but has lost its data; no machine was changed", lost[0])
	if 2*len(lost) >= members { // The lost member cannot simply be removed, because the remaining voters have no quorum.
		return refusal.Hinted(RecoveryAdvice)
	}
	return refusal.Hinted("replace it: forgeyard fleet remove %s --lost --yes, then forgeyard fleet add daemon %[1]s", lost[0])
}

// freeUID returns a system user id that is free on every machine, searching from 700. Linux distributions
// assign such ids upwards from 100 and downwards from 999, so the id is probably free on future machines too.
func (f Facts) freeUID() int {
	uid := 700
	for uid < 799 && slices.ContainsFunc(f.Machines, func(m Machine) bool { return slices.Contains(m.State.TakenUIDs, uid) }) {
		uid++
	}
	return uid
}

// Move is like Apply, for a fleet in which some machines have new addresses. A keeper restarts if its private address changes. An unreachable
// machine is skipped unless it is listed in "moved", because removing it from the fleet may be impossible until the move is done.
func Move(f Facts, moved []string, overwrite bool) Plan {
	var present []Machine
	for _, m := range f.Machines {
		if m.Reached() || slices.Contains(moved, m.Host) {
			present = append(present, m)
		} else {
			f.LeftOut = append(f.LeftOut, m.LeaveOut("forgeyard fleet apply"))
		}
	}
	f.Machines = present
	p := Apply(f, overwrite)
	stays := func(m Machine) bool { return m.Reached() && !slices.Contains(moved, m.Host) }
	if len(f.Daemons) > 1 && !slices.ContainsFunc(f.Daemons, stays) {
		p.Remarks = append(p.Remarks, noDaemonStays)
	}
	for _, host := range moved {
		h := p.Host(host)
		neverInstalled := h.machine.IsEmpty() && f.Admissions[host] != setup.Refused
		if h.machine.Reached() && !h.machine.IsOurs() && !neverInstalled {
			p.Refusal = ErrBlocked.Because("the machine at %s is not %s; nothing was changed", host, h.machine.Owner).
				Hinted("a move only changes the address of an existing machine; for a new machine, see forgeyard fleet add and forgeyard fleet restore")
		}
		// Restart the keeper to apply the machine's new address. That causes little extra disruption, because
		// the old address is already gone.
		if i := slices.IndexFunc(h.Notes, func(note string) bool { return note == keeperWaits || note == keeperReaddressed }); i >= 0 {
			p.Remarks = slices.DeleteFunc(p.Remarks, func(remark string) bool { return remark == host+": "+h.Notes[i] })
			p.add(RestartKeeper, host, "")
		}
	}
	return p
}

// noDaemonStays is the warning for a change that gives every daemon a new address. Such a change is
// still allowed, because it installs the files that are needed to recover the quorum.
const noDaemonStays = "warning: no daemon answers at its old address, so the daemons cannot find each other. If they stay without a quorum, " +
	"stop them, run forgeyard cluster recover quorum on one and start it, and then remove and add the others with forgeyard fleet"

// UpgradeRequest describes the binary of an upgrade.
type UpgradeRequest struct {
	Digest         string
	RestartKeepers bool // RestartKeepers allows restarting the keepers whose flags have changed.
	// Supports is the binary's latest feature version, and Active the fleet's. Each is 0 if it is unknown.
	Supports, Active fsm.FeatureVersion
}

// Upgrade plans the switch to a new binary. It skips the processes that already run the binary. Keepers and proxies come
// last, after their host's link process has shown that the binary works.
func Upgrade(f Facts, request UpgradeRequest) Plan {
	p := compare(f, true)
	need := features.Floor
	if len(p.inOrder(setup.Daemon)) > 0 {
		need = max(need, request.Active)
	}
	if request.Supports > 0 && request.Supports < need {
		p.refuse(ErrBlocked.Because("this binary does not support feature version %d; no machine was changed", need).
			Hinted("an activation cannot be undone; use Forgeyard %s or later", features.Release(need)))
	}
	for _, h := range p.Hosts {
		if h.New || !h.machine.IsOurs() {
			p.refuse(ErrBlocked.Because("nothing was installed on %s from this fleet folder; no machine was changed", h.Host).
				Hinted("install it first: forgeyard fleet apply"))
		}
		if runs := h.machine.State.Feature; request.Supports > 0 && request.Supports < runs {
			p.Remarks = append(p.Remarks, fmt.Sprintf("warning: %s goes back from Forgeyard %s to an older release", h.Host, features.Release(runs)))
		}
		if slices.Contains(h.Notes, skippedRenewal) {
			p.Remarks = append(p.Remarks, h.Host+": "+skippedRenewal)
		}
	}
	if request.Supports == fsm.LatestFeature() && 0 < request.Active && request.Active < request.Supports {
		p.Remarks = append(p.Remarks,
			fmt.Sprintf("until you activate feature version %d, %s", request.Supports, features.Awaiting))
	}
	p.renewDue()
	roles := setup.Roles()
	if request.crossesFloor(f) {
		p.switchTogether(f, request.Digest)
		roles = slices.DeleteFunc(roles, func(r setup.Role) bool { return r == setup.Daemon })
	}
	for _, r := range roles {
		for _, h := range p.inOrder(r) {
			// All Forgeyard services on a machine share one symlink to the binary. Only the step that upgrades the
			// first of them switches the symlink, and only that step may switch it back.
			switch process, runs := h.machine.State.Units[r.MainUnit()]; {
			case h.Image != request.Digest && !p.has(SwitchImage, h.Host) && !p.has(SwitchDaemon, h.Host):
				p.add(SwitchImage, h.Host, r)
			case h.Image != request.Digest || !runs || process.OtherImage:
				p.add(Restart, h.Host, r)
			}
		}
	}
	for _, m := range f.Machines {
		if m.State.CommandIsCopy {
			p.Steps = append(p.Steps, Step{Kind: LinkCommand, Host: m.Host, OnFailure: operation.Warn})
		}
	}
	if len(p.inOrder(setup.Daemon)) > 0 {
		p.add(KeepImage, "", "")
	}
	for _, h := range p.inOrder(setup.DeployHost) {
		if request.RestartKeepers && h.machine.State.Units[setup.KeeperUnit].Outdated {
			p.add(RestartKeeper, h.Host, "")
		} else {
			p.add(ReplaceKeeper, h.Host, "")
		}
	}
	return p
}
