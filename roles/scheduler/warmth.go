// Which agents are likely to hold a job's caches and its repository's base: those that were last given such a job.
// It is only a preference among free agents. A wrong guess costs time, and never holds a job back.

package scheduler

import (
	"container/heap"
	"slices"
	"strings"
)

// keepsSQL lists what an agent keeps of the job j: the scope of its caches, the scope that it may copy, its image, its
// caches and its repository. It is NULL for a job that has none. The names are those of roles/runner/model.
const keepsSQL = `CASE WHEN j.env ?| '{=caches,FORGEYARD_REPO}' THEN ARRAY[coalesce(j.env->>'=cache-scope', ''), coalesce(j.env->>'=cache-fallback', ''),
       coalesce(j.env->>'=image', ''), coalesce(j.env->>'=caches', ''), coalesce(j.env->>'FORGEYARD_REPO', '')] END`

// asset is one thing that an agent keeps for later jobs: a cache, or with only a scope, the base of a repository.
type asset struct{ scope, image, path string }

// worth is what it gains a job to find an asset. A cache saves minutes, and a base a download.
type worth int

const (
	worthOfBase worth = 1
	worthOfCopy worth = 2 // the default branch's cache
	worthOfOwn  worth = 4
)

type want struct {
	asset
	worth worth
}

// wantsOf reads the array of keepsSQL.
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
	holdersKept = 8    // agents for each asset
	assetsKept  = 8192 // at least, and at most twice as many
)

// warmth remembers the latest agents of each asset, newest first. A new leader rebuilds it from the latest leases.
type warmth struct{ recent, older map[asset][]string }

func (w *warmth) holders(a asset) []string {
	if agents, ok := w.recent[a]; ok {
		return agents
	}
	return w.older[a]
}

// leased notes that an agent was given a job.
func (w *warmth) leased(agent string, wants []want) {
	for _, x := range wants {
		if x.worth == worthOfCopy { // the job leaves nothing in that scope
			continue
		}
		agents := slices.DeleteFunc(slices.Clone(w.holders(x.asset)), func(id string) bool { return id == agent })
		if w.recent == nil || len(w.recent) >= assetsKept {
			w.recent, w.older = map[asset][]string{}, w.recent
		}
		w.recent[x.asset] = slices.Insert(agents, 0, agent)[:min(len(agents)+1, holdersKept)]
	}
}

// holding is an asset on an agent.
type holding struct {
	asset
	agent string
}

// takeWarm uses a slot of the agent that holds most of what the job wants, among those that are no scarcer than the
// kind best. Otherwise it takes the freest agent of best.
//
// A job has its cache to itself, so a plan counts each one once, and further jobs spread. A base alone does not draw a
// job to an agent with at most half of the room of another.
func (p *pool) takeWarm(j job, c *class, best *option) string {
	if len(j.wants) == 0 {
		return best.kind.takeAt(0)
	}
	worths := map[string]worth{}
	for _, x := range j.wants {
		for _, id := range p.warmth.holders(x.asset) {
			if !p.spoken[holding{x.asset, id}] {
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
			p.spoken[holding{x.asset, id}] = true
		}
	}
	return id
}

// takeAt uses one slot of the agent at a place of the heap.
func (k *kind) takeAt(i int) string {
	id := k.agents[i].id
	if k.agents[i].free--; k.agents[i].free > 0 {
		heap.Fix(&k.agents, i)
	} else {
		heap.Remove(&k.agents, i)
	}
	return id
}
