// This file checks that jobs keep starting while a majority can write to disk and communicate.

package seeds

import (
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/testkit/bubble"
)

// progressBound is the longest time that the simulation may go without starting a job. The limit applies whenever two
// voters can write to disk, reach each other and be reached by an agent. Slow disks, slow or lossy networks, pauses and
// a single hung disk do not suspend it. The time is counted afresh after any fault that can cause a change of leader.
const progressBound = 45 * time.Second

// progress is the state of the check that jobs keep starting.
type progress struct {
	since   time.Time // when a job last started or the timer was last reset
	started int
	longest time.Duration
}

func (p *progress) excuse() { p.since = time.Now() }

// checkProgress reports a problem if no job starts for progressBound although the fleet is able to
// work. The fault injector calls it at every poll while clients submit jobs.
func (n *nemesis) checkProgress() {
	p := &n.progress
	if started, _ := n.w.work.twice(); started != p.started || !n.canWork() {
		p.started = started
		p.excuse()
	}
	p.longest = max(p.longest, time.Since(p.since))
	if time.Since(p.since) > progressBound {
		n.w.problem("no job has started for %s, although a majority had working disks and links", progressBound)
		p.excuse()
	}
}

func (n *nemesis) canWork() bool {
	var voters []*bubble.Node
	for _, node := range n.w.fleet.Nodes {
		_, replacement := n.w.tokens[node] // A replacement node may not be a voter yet.
		if node.Running() && !replacement && n.w.disks[node.Place()].stores() {
			voters = append(voters, node)
		}
	}
	for i, a := range voters {
		hasPeer := slices.ContainsFunc(voters[i+1:], func(b *bubble.Node) bool { return n.linked(a.Address(), b.Address()) })
		hasAgent := slices.ContainsFunc(n.w.fleet.Agents, func(agent *bubble.Agent) bool {
			return agent.Running() && n.linked(agent.Address(), a.AgentAddress())
		})
		if hasPeer && hasAgent {
			return true
		}
	}
	return false
}

// linked reports whether no partition separates two addresses in either direction.
func (n *nemesis) linked(a, b string) bool {
	for c := range n.cuts {
		_, there := c.links[[2]string{a, b}]
		_, back := c.links[[2]string{b, a}]
		if there || back {
			return false
		}
	}
	return true
}
