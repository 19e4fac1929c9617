// This file checks whether an unknown peer is a cluster member, by asking the known voters. Without
// this, a node that has been offline could reject a leader that joined the cluster in the meantime.

package membership

import (
	"context"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	methodVouch = "vouch"

	vouchTimeout = 2 * time.Second // the timeout of one round of asking the voters whether a peer is a member
	// vouchLasts is how long to trust the voters' confirmation that an unknown peer is a member. If this
	// node's Raft log still does not list the peer after that, the voters are asked again.
	vouchLasts = 30 * time.Second
	vouchPause = time.Second      // the minimum pause between two checks of the same peer
	vouchAlarm = 30 * time.Second // vouchAlarm is how long an unknown peer's membership may stay unconfirmed before an error is logged.
	maxUnknown = 16               // the maximum number of peers that are checked at a time
)

type vouchRequest struct {
	Node fsm.NodeID `cbor:"1,keyasint"`
}

type vouchReply struct {
	Member bool `cbor:"1,keyasint"`
}

// vouching tracks the inquiries into whether unknown peers are members of the cluster. In an inquiry, a zero time means never.
type vouching struct {
	ctx    context.Context
	cancel context.CancelFunc
	rounds sync.WaitGroup

	mu    sync.Mutex
	peers map[fsm.NodeID]*inquiry
}

type inquiry struct {
	first, asked, confirmed time.Time
	running, alarmed        bool
}

func (v *vouching) init() {
	v.ctx, v.cancel = context.WithCancel(context.Background())
	v.peers = map[fsm.NodeID]*inquiry{}
}

func (v *vouching) close() {
	v.cancel()
	v.rounds.Wait()
}

// vouchedFor reports whether a majority of the voters recently confirmed that an unknown node is a cluster member. If needed,
// it asks them again in the background. It does not wait for their replies, because the node will try to connect again.
func (a *Admission) vouchedFor(e *engine, node fsm.NodeID) bool {
	v := &a.vouched
	v.mu.Lock()
	defer v.mu.Unlock()
	now := a.now()
	q := v.peers[node]
	if q == nil {
		if len(v.peers) >= maxUnknown {
			v.forget(now)
		}
		if len(v.peers) >= maxUnknown || v.ctx.Err() != nil {
			return false
		}
		q = &inquiry{first: now}
		v.peers[node] = q
	}
	if !q.confirmed.IsZero() && now.Sub(q.confirmed) < vouchLasts {
		return true
	}
	if !q.running && now.Sub(q.asked) >= vouchPause {
		q.running, q.asked = true, now
		v.rounds.Go(func() { a.inquire(e, node, q) })
	}
	return false
}

// forget drops the entries of peers that have not been checked within the duration vouchLasts.
func (v *vouching) forget(now time.Time) {
	for n, q := range v.peers {
		if !q.running && now.Sub(q.asked) > vouchLasts {
			delete(v.peers, n)
		}
	}
}

// inquire asks every voter whether an unknown peer is a cluster member. It uses only outgoing connections. If this node is a voter, it counts
// itself as a yes. The list of voters comes from the last committed Raft configuration, because an uncommitted one may still be overwritten.
func (a *Admission) inquire(e *engine, node fsm.NodeID, q *inquiry) {
	var voters []fsm.NodeID
	var yes int
	_ = protect(a.logger, "check of an unknown peer", func() { // after a panic the peer stays unconfirmed until the next round
		voters = e.knowledge.CommittedSuffrage().Voters
		yes = a.poll(e, voters, node)
	})
	confirmed := len(voters) > 0 && yes > len(voters)/2

	a.vouched.mu.Lock()
	defer a.vouched.mu.Unlock()
	now := a.now()
	q.running = false
	switch {
	case confirmed:
		q.confirmed, q.alarmed = now, false
		a.logger.Info("the voters confirmed that an unknown peer is a member", "node", node, "voters", len(voters), "yes", yes)
	case now.Sub(q.first) > vouchAlarm && !q.alarmed:
		q.alarmed = true
		a.logger.Error(ErrUnconfirmedPeer.Message, "code", ErrUnconfirmedPeer.Code, "node", node,
			"voters", len(voters), "yes", yes, "hint", ErrUnconfirmedPeer.Hint)
	}
}

func (a *Admission) poll(e *engine, voters []fsm.NodeID, node fsm.NodeID) (yes int) {
	answers := make(chan bool, len(voters))
	var calls tasks.Children
	ctx, cancel := context.WithTimeout(a.vouched.ctx, vouchTimeout)
	defer cancel()
	for _, voter := range voters {
		if voter == a.self.Node {
			answers <- true
			continue
		}
		calls.Go(func() {
			var reply vouchReply
			err := e.control.Call(ctx, voter, transport.FamilyControl, methodVouch, vouchRequest{Node: node}, &reply)
			answers <- err == nil && reply.Member
		})
	}
	calls.Wait()
	close(answers)
	for a := range answers {
		if a {
			yes++
		}
	}
	return yes
}

// handleVouch tells another node whether a peer is a member, according to this node's committed view.
func (r *Registrar) handleVouch(_ context.Context, from transport.Peer, body []byte) (any, error) {
	var req vouchRequest
	if err := raftnode.DecodeRequest(body, &req); err != nil {
		return nil, err
	}
	v := r.cfg.Engine.View()
	_, member := v.Member(req.Node)
	return vouchReply{Member: member && !v.Tombstoned(req.Node)}, nil
}
