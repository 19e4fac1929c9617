// This file delays "repeats": empty AppendEntries requests that tell a Raft follower nothing new. As a result, an idle leader sends only heartbeats.

package rafttransport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// repeatEvery is the maximum time to hold back an empty AppendEntries request that only repeats the commit index.
// Such requests cannot be dropped, because in an idle cluster a restarted follower learns the commit index from them.
const repeatEvery = 2 * time.Second

// repeats delays redundant AppendEntries calls. The Raft library sends an empty one to every follower once per CommitTimeout, only to repeat
// the commit index. Such calls cannot be answered locally, because the library treats every response as proof of contact with the follower.
type repeats struct {
	mu      sync.Mutex
	last    uint64                  // last is the index of this node's newest log entry. While it is 0, all AppendEntries requests are sent without delay.
	changed chan struct{}           // closed whenever the field "last" is set
	settled map[raft.ServerID]point // what each follower has stored and knows to be committed
}

// point is a position in the Raft log, together with the term of the leader that sent it.
type point struct{ term, index uint64 }

// Appending tells the transport that the leader's log is about to grow to `index`. The transport then holds back
// redundant AppendEntries requests: empty ones that repeat what a follower has already acknowledged. It holds
// them until Appending is called again, for at most two seconds. Pass 0 on losing leadership, to turn this off.
func (t *Transport) Appending(index uint64) {
	r := &t.repeats
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = index
	if r.changed != nil {
		close(r.changed)
		r.changed = nil
	}
}

// settles checks whether req is an empty append that marks the whole log as committed. If so, it
// returns the request's term and commit index, and otherwise the zero point.
func settles(req *raft.AppendEntriesRequest) point {
	if len(req.Entries) > 0 || req.PrevLogEntry != req.LeaderCommitIndex {
		return point{}
	}
	return point{req.Term, req.PrevLogEntry}
}

// wait delays an AppendEntries request that has no entries and only repeats a commit index that the follower already knows.
func (r *repeats) wait(closed <-chan struct{}, id raft.ServerID, req *raft.AppendEntriesRequest) {
	at := settles(req)
	r.mu.Lock()
	repeat := at.index != 0 && at.index == r.last && at == r.settled[id]
	delete(r.settled, id) // Stop delaying empty appends to this follower until it has acknowledged another one.
	if repeat && r.changed == nil {
		r.changed = make(chan struct{})
	}
	changed := r.changed
	r.mu.Unlock()
	if !repeat {
		return
	}
	due := time.NewTimer(tasks.Aligned(repeatEvery))
	defer due.Stop()
	select {
	case <-due.C:
	case <-changed:
	case <-closed:
	}
}

// acknowledged notes a request that the follower has accepted.
func (r *repeats) acknowledged(id raft.ServerID, req *raft.AppendEntriesRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.settled == nil {
		r.settled = map[raft.ServerID]point{}
	}
	r.settled[id] = settles(req)
}
