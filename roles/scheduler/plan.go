// This file plans one batch of leases. It is a pure function that assigns queued jobs to free agents.

package scheduler

import (
	"cmp"
	"container/heap"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// job holds the fields of a queued job that are needed to place it.
type job struct {
	id       string
	queue    string
	labels   []string // an agent must have all of them
	priority int
	seq      int64
	wants    []want
}

// agent is an agent with free capacity.
type agent struct {
	id      string
	labels  []string
	free    int
	doubted bool // whether the agent's last lease expired without being accepted; such an agent is chosen last
}

// window is the input for planning a batch of leases: the first jobs of each queue, and the free agents.
type window struct {
	jobs   []job
	agents []agent
	warmth warmth
}

// pick is the assignment of one job to one agent.
type pick struct {
	job, queue, agent string
}

// plan assigns at most limit jobs to agents.
//
// Queues are served round-robin, one job each, starting with the queue that was served least recently. So between two
// leases of a queue whose first job could have been placed, every other queue gets at most one. A queue whose jobs fit
// no free agent keeps its turn and does not block the others.
//
// Within a queue, the highest priority goes first, then the oldest job. A job that fits no free agent is skipped.
//
// Among the agents that have a job's labels, plan prefers the one with the fewest other labels that queued jobs need,
// which keeps scarce agents free for those jobs. A trusted agent always counts as scarce. Ties go to the agent that has
// the job's caches and repository (warmth.go), then to the one with the most free capacity, and then to the smaller id.
func plan(w window, t turns, limit int) []pick {
	pool := newPool(w)
	ring := lines(w.jobs, pool)
	slices.SortFunc(ring, func(a, b *line) int {
		return cmp.Or(cmp.Compare(t.last(a.queue), t.last(b.queue)), strings.Compare(a.queue, b.queue))
	})
	var picks []pick
	for len(ring) > 0 {
		kept := ring[:0] // the queues that got a lease in this round, in order
		for _, l := range ring {
			if len(picks) >= limit {
				return picks
			}
			if j, a, ok := l.place(pool); ok {
				picks = append(picks, pick{job: j, queue: l.queue, agent: a})
				kept = append(kept, l)
			}
		}
		ring = kept
	}
	return picks
}

// line is one queue, with its jobs grouped by their labels.
type line struct {
	queue   string
	classes []*class
}

// class holds, in order, the jobs of one queue that require the same labels.
type class struct {
	jobs    []job
	options []option
}

// option is a group of agents that can run a class of jobs, because they have all the required labels.
type option struct {
	kind *kind
	// surplus counts the labels of these agents that only other queued jobs need. A lower value is better,
	// because it leaves specialised agents free for those jobs.
	surplus int
}

func lines(jobs []job, p *pool) []*line {
	byQueue := map[string]*line{}
	byClass := map[string]*class{}
	var all []*line
	for _, j := range jobs {
		l := byQueue[j.queue]
		if l == nil {
			l = &line{queue: j.queue}
			byQueue[j.queue] = l
			all = append(all, l)
		}
		key := j.queue + "\x00" + strings.Join(j.labels, "\x00")
		c := byClass[key]
		if c == nil {
			c = &class{options: p.options(j.labels)}
			byClass[key] = c
			l.classes = append(l.classes, c)
		}
		c.jobs = append(c.jobs, j)
	}
	for _, c := range byClass {
		slices.SortFunc(c.jobs, compareJobs)
	}
	return all
}

// compareJobs defines the order of jobs within a queue. It is total, so every leader uses the same order.
func compareJobs(a, b job) int {
	return cmp.Or(cmp.Compare(b.priority, a.priority), cmp.Compare(a.seq, b.seq), strings.Compare(a.id, b.id))
}

// place finds the first job in the queue that fits a free agent, and assigns it to that agent. If a job fits no agent,
// all jobs with the same labels are skipped for this scheduling pass, because no capacity is freed during a pass.
func (l *line) place(p *pool) (job, agent string, ok bool) {
	for {
		first := -1
		for i, c := range l.classes {
			if len(c.jobs) > 0 && (first < 0 || compareJobs(c.jobs[0], l.classes[first].jobs[0]) < 0) {
				first = i
			}
		}
		if first < 0 {
			return "", "", false
		}
		c := l.classes[first]
		if best := c.best(); best != nil {
			j := c.jobs[0]
			c.jobs = c.jobs[1:]
			return j.id, p.takeWarm(j, c, best), true
		}
		l.classes = slices.Delete(l.classes, first, first+1)
	}
}

func (c *class) best() *option {
	var best *option
	for i := range c.options {
		o := &c.options[i]
		if len(o.kind.agents) == 0 {
			continue
		}
		if best == nil || o.surplus < best.surplus || o.surplus == best.surplus && o.kind.agents.roomier(o.kind.agents[0], best.kind.agents[0]) {
			best = o
		}
	}
	return best
}

// pool holds the free agents, grouped by their labels.
type pool struct {
	kinds   []*kind
	wanted  map[string]bool // the labels that at least one queued job requires
	warmth  warmth
	claimed map[holding]bool // the agents' caches that are already reserved for a job in this batch of leases
}

// kind is a group of agents with the same labels. Those with free slots are in a heap, with the agent that has the most free slots on top.
type kind struct {
	labels  []string
	doubted bool
	agents  byFree
}

func newPool(w window) *pool {
	p := &pool{wanted: map[string]bool{}, warmth: w.warmth, claimed: map[holding]bool{}}
	for _, j := range w.jobs {
		for _, l := range j.labels {
			p.wanted[l] = true
		}
	}
	byKey := map[string]*kind{}
	for _, a := range w.agents {
		if a.free <= 0 {
			continue
		}
		key := strings.Join(a.labels, "\x00")
		if a.doubted {
			key += "\x00?"
		}
		k := byKey[key]
		if k == nil {
			k = &kind{labels: a.labels, doubted: a.doubted}
			byKey[key] = k
			p.kinds = append(p.kinds, k)
		}
		k.agents = append(k.agents, a)
	}
	for _, k := range p.kinds {
		heap.Init(&k.agents)
	}
	return p
}

// doubtedPenalty is added to an agent's score if it never accepted its previous lease and let it expire. The score is normally the
// number of the agent's labels that the job does not need, and the lowest wins. The penalty is large enough to rank the agent last.
const doubtedPenalty = 1 << 20

func (p *pool) options(labels []string) []option {
	var out []option
	for _, k := range p.kinds {
		if !hasLabels(k.labels, labels) || !model.Admits(k.labels, labels) {
			continue
		}
		o := option{kind: k}
		for _, l := range k.labels {
			if (p.wanted[l] || l == model.TrustedLabel) && !slices.Contains(labels, l) {
				o.surplus++
			}
		}
		if k.doubted {
			o.surplus += doubtedPenalty
		}
		out = append(out, o)
	}
	return out
}

// byFree is a heap of agents by free slots. Ties are broken by id, so that a plan is deterministic.
type byFree []agent

func (byFree) roomier(a, b agent) bool { return a.free > b.free || a.free == b.free && a.id < b.id }
func (h byFree) Len() int              { return len(h) }
func (h byFree) Less(i, j int) bool    { return h.roomier(h[i], h[j]) }
func (h byFree) Swap(i, j int)         { h[i], h[j] = h[j], h[i] }
func (h *byFree) Push(a any)           { *h = append(*h, a.(agent)) }
func (h *byFree) Pop() any {
	old := *h
	a := old[len(old)-1]
	*h = old[:len(old)-1]
	return a
}

func hasLabels(have, want []string) bool {
	for _, w := range want {
		if !slices.Contains(have, w) {
			return false
		}
	}
	return true
}
