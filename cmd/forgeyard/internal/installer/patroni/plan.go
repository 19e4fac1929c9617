// This file decides how the machines get from their state to the one that the fleet's folder describes.

package patroni

import (
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
)

// ErrCluster means that Patroni or etcd is not in a state in which the command can change it.
var ErrCluster = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-FLEET-015", Message: "PostgreSQL's cluster cannot be changed now",
	Hint: "see there: sudo journalctl -u etcd -u patroni",
}

// These are the steps of a plan.
const (
	installProxy  operation.Name = "install-haproxy"
	configure     operation.Name = "configure-patroni"
	found         operation.Name = "found-etcd"
	expel         operation.Name = "expel-from-etcd"
	admit         operation.Name = "admit-to-etcd"
	join          operation.Name = "join-etcd"
	promote       operation.Name = "promote-in-etcd" // This gives a vote in etcd, and never makes a server the primary.
	startEtcd     operation.Name = "start-etcd"
	startPatroni  operation.Name = "start-patroni"
	awaitStandbys operation.Name = "await-standbys"
	share         operation.Name = "share-settings"
	allowLog      operation.Name = "allow-log"
)

type step struct {
	Name    operation.Name
	Node    node
	Members []string // Members lists the addresses that a new member of etcd expects, its own included.
}

type plan struct {
	Steps []step
	Notes []string
}

func (p *plan) add(name operation.Name, n node) { p.Steps = append(p.Steps, step{Name: name, Node: n}) }

func (p *plan) configure(nodes []node) {
	for _, n := range nodes {
		if !n.has("haproxy") {
			p.add(installProxy, n)
		}
		if !n.isCurrent() {
			p.add(configure, n)
		}
	}
}

// planUpdate brings files and settings up to date. It changes no membership, and restarts nothing.
func planUpdate(f facts) (p plan, _ error) {
	if _, err := timersOf(f.Patroni); err != nil {
		return p, ErrCluster.Because("%s: extra: %v", f.Patroni.File(), err).
			Hinted("correct that file, and repeat the command; Patroni was not changed")
	}
	var present []node
	for _, n := range f.Nodes {
		switch {
		case n.Unreachable != "":
			p.Notes = append(p.Notes, fmt.Sprintf("%s: Patroni's files were not compared (%s)", n.Host, n.Unreachable))
		case n.Address != "" && !n.has("etcd"):
			p.Notes = append(p.Notes, fmt.Sprintf("%s has no standby of PostgreSQL; to give it one, "+
				"run: forgeyard fleet grow %[1]s", n.Host))
		default:
			present = append(present, n)
		}
	}
	p.configure(present)
	_, newParameters := changeOfParameters(f.Patroni, f.View.shared)
	_, newTimers := changeOfTimers(f.Patroni, f.View.shared)
	_, newSlot := changeOfLog(f.View.shared)
	if f.View.Primary() == "" {
		p.Notes = append(p.Notes, "PostgreSQL's settings were not compared, because Patroni reports no primary")
	} else {
		if slices.ContainsFunc(present, func(n node) bool { return n.has("barred-owner") }) {
			p.add(allowLog, node{})
		}
		if newParameters || newTimers || newSlot {
			p.add(share, node{})
		}
	}
	if slices.ContainsFunc(f.View.servers, func(s server) bool { return s.PendingRestart != "" }) {
		p.Notes = append(p.Notes, restartNote)
	}
	return p, nil
}

const restartNote = "a setting of PostgreSQL waits for a restart; to restart one machine at a time, " +
	"run: forgeyard fleet reboot"

// planMembers makes the folder's machines the members of the cluster. It creates the cluster only if mayFound is set.
func planMembers(f facts, mayFound bool) (p plan, _ error) {
	var members, proxies []node
	for _, n := range f.Nodes {
		switch {
		case n.Address != "" && n.Unreachable != "":
			return p, ErrCluster.Because("%s does not answer: %s", n.Host, n.Unreachable).
				Hinted("switch it on, and repeat the command")
		case n.Address != "":
			members = append(members, n)
		case n.Unreachable == "":
			proxies = append(proxies, n)
		}
	}
	for _, m := range f.View.members {
		if !slices.Contains(f.Patroni.Addresses(), m.address()) && f.View.Lists(m.address()) {
			return p, ErrCluster.Because("the server at %s would leave the cluster, but still runs", m.address()).
				Hinted("switch it off permanently, wait a minute, and repeat the command")
		}
	}
	p.configure(members)
	if f.View.Through != "" {
		p.changeMembers(f.View, members)
	} else if err := p.found(f, members, mayFound); err != nil {
		return p, err
	}
	for _, n := range members {
		if !n.runs("patroni") {
			p.add(startPatroni, n)
		}
	}
	p.add(awaitStandbys, node{})
	p.add(share, node{}) // Commits may wait for standbys only when there are some.
	p.configure(proxies)
	return p, nil
}

func (p *plan) found(f facts, members []node, mayFound bool) error {
	survivor := slices.IndexFunc(members, func(n node) bool { return n.has("postgresql") })
	hasNewMembers := slices.ContainsFunc(members, func(n node) bool { return !n.has("etcd") })
	// If each etcd runs and none has a quorum, they wait for members that the folder no longer has.
	hasStoppedEtcd := slices.ContainsFunc(members, func(n node) bool { return !n.runs("etcd") })
	switch {
	case !mayFound:
		return ErrCluster.Because("etcd has no quorum, so its members cannot be changed").
			Hinted("start the other machines; if they are lost too, see: forgeyard fleet restore --help")
	case survivor >= 0 && (hasNewMembers || !hasStoppedEtcd):
		return ErrCluster.Because("%s has the files of PostgreSQL, which may be newer than any backup; "+
			"nothing was changed", members[survivor].Host).
			Hinted("dump what you need from /var/lib/postgresql/%s there. To restore the backup, stop patroni and "+
				"etcd, move that folder and /var/lib/etcd/%[1]s away, and repeat the command", f.Patroni.Name)
	}
	for _, n := range members {
		if !n.has("etcd") {
			p.Steps = append(p.Steps, step{Name: found, Node: n, Members: f.Patroni.Addresses()})
		} else if !n.runs("etcd") {
			p.add(startEtcd, n)
		}
	}
	return nil
}

// changeMembers adds one member at a time, without a vote until it has caught up, so that the quorum holds throughout.
func (p *plan) changeMembers(v View, members []node) {
	var present []string
	for _, m := range v.members {
		// A member without its data has forgotten its votes, so it must return as a new one.
		i := slices.IndexFunc(members, func(n node) bool { return n.Address == m.address() && n.has("etcd") })
		if i < 0 {
			p.add(expel, node{Address: m.address()})
			continue
		}
		present = append(present, m.address())
		if !members[i].runs("etcd") {
			p.add(startEtcd, members[i])
		}
		if m.IsLearner {
			p.add(promote, members[i])
		}
	}
	for _, n := range members {
		if !slices.Contains(present, n.Address) {
			present = append(present, n.Address)
			p.add(admit, n)
			p.Steps = append(p.Steps, step{Name: join, Node: n, Members: slices.Clone(present)})
			p.add(promote, n)
		}
	}
}
