// This file guesses which agents have a job's caches and a local copy of its repository, from the jobs that they were last given. The
// guess is only a preference among free agents. A wrong guess costs time, but never delays the lease of a job.

package scheduler

import (
	"container/heap"
	"slices"
	"strings"
)

// keepsSQL is an SQL expression that describes what job j leaves cached on its agent. The result is a text
// array of the job's cache scope, fallback cache scope, image, caches and repository. It is NULL for a job
// without caches or a repository. The values come from keys of j.env that roles/runner/model defines.
const keepsSQL = `CASE WHEN j.env ?| '{=caches,FORGEYARD_REPO}' THEN ARRAY[coalesce(j.env->>'=cache-scope', ''), coalesce(j.env->>'=cache-fallback', ''),
       coalesce(j.env->>'=image', ''), coalesce(j.env->>'=caches', ''), coalesce(j.env->>'FORGEYARD_REPO', '')] END`

// asset identifies a cache that an agent keeps for later jobs. If only scope is set, it identifies the agent's copy of a repository instead.
type asset struct{ scope, image, path string }

// worth scores the benefit of running a job on an agent that already has some of its files. A cache
// saves minutes, while a copy of the repository saves only a download.
type worth int

const (
	worthOfBase worth = 1
	worthOfCopy worth = 2 // the agent has the default branch's cache, which the job can copy
	worthOfOwn  worth = 4
)

type want struct {
	asset
	worth worth
}

// wantsOf converts the array that keepsSQL returns into the caches and the repository copy that the job can use.
func wantsOf(keeps []string) (wants []want) {
	if len(keeps) == 0 {
		return nil
	}
	scope, fallback, image, caches, repository := keeps[0], keeps[1], keeps[2], keeps[3], keeps[4]
	for path := range strings.Lines(caches) {
		path = strings.TrimSuffix(path, "\n")
		wants = append(wants, want{asset{scope, image, path}, worthOfOwn})
		if fallback != "" {
			wants = append(wants, want{asset{fallback, image, path}, worthOfCopy})
		}
	}
	if repository != "" {
		wants = append(wants, want{asset{scope: repository}, worthOfBase})
	}
	return wants
}

const (
	holdersKept = 8    // the number of agents that are remembered as having each cache or repository copy
	assetsKept  = 8192 // the minimum number of caches and repository copies that are remembered; the maximum is twice that
)

// warmth records, for each cache and repository copy, the agents that most recently used it, newest first. A new leader
// rebuilds it from the latest leases.
type warmth struct{ recent, older map[asset][]string }

func (w *warmth) holders(a asset) []string {
	if agents, ok := w.recent[a]; ok {
		return agents
	}
	return w.older[a]
}

// leased is called when an agent is given a job. It records that the agent will now have the caches and the repository copy listed in wants.
func (w *warmth) leased(agent string, wants []want) {
	for _, x := range wants {
		if x.worth == worthOfCopy { // The job only copies the default branch's cache, so it does not leave that cache on the agent.
			continue
		}
		agents := slices.DeleteFunc(slices.Clone(w.holders(x.asset)), func(id string) bool { return id == agent })
		if w.recent == nil || len(w.recent) >= assetsKept {
			w.recent, w.older = map[asset][]string{}, w.recent
		}
		w.recent[x.asset] = slices.Insert(agents, 0, agent)[:min(len(agents)+1, holdersKept)]
	}
}

// holding identifies a cache or repository copy on one agent.
type holding struct {
	asset
	agent string
}

// takeWarm takes a slot for the job, and returns its agent. The parameter "best" is the group of agents with the fewest
// surplus labels. Among all agents with equally few, takeWarm picks the one that has most of the job's caches and its
// repository. If none has any, it picks the agent in best with the most free slots.
//
// A running job has exclusive use of its cache, so a plan counts each cache once, and further jobs are spread over other agents. A copy
// of the repository alone is not a reason to pick an agent that has at most half as many free slots as another.
func (p *pool) takeWarm(j job, c *class, best *option) string {
	if len(j.wants) == 0 {
		return best.kind.takeAt(0)
	}
	worths := map[string]worth{}
	for _, x := range j.wants {
		for _, id := range p.warmth.holders(x.asset) {
			if !p.claimed[holding{x.asset, id}] {
				worths[id] += x.worth
			}
		}
	}
	in, at, roomiest := best.kind, 0, best.kind.agents[0]
	for _, o := range c.options {
		if o.surplus != best.surplus || len(worths) == 0 {
			continue
		}
		for i, a := range o.kind.agents {
			gain, chosen := worths[a.id], in.agents[at]
			if gain == 0 || gain == worthOfBase && 2*a.free <= roomiest.free {
				continue
			}
			if gain > worths[chosen.id] || gain == worths[chosen.id] && in.agents.roomier(a, chosen) {
				in, at = o.kind, i
			}
		}
	}
	id := in.takeAt(at)
	for _, x := range j.wants {
		if x.worth != worthOfCopy {
			p.claimed[holding{x.asset, id}] = true
		}
	}
	return id
}

// takeAt takes one slot of the agent at index i of the heap, and returns the agent's id.
func (k *kind) takeAt(i int) string {
	id := k.agents[i].id
	if k.agents[i].free--; k.agents[i].free > 0 {
		heap.Fix(&k.agents, i)
	} else {
		heap.Remove(&k.agents, i)
	}
	return id
}
