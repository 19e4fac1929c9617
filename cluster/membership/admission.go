// This file decides which peers may connect to this node. It is the policy behind transport.Config.Admit.

package membership

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport"
)

// Knowledge provides the cluster state that is needed to decide whether to admit a peer. raftnode.Node implements it.
type Knowledge interface {
	View() cluster.View
	Suffrage() raftnode.Suffrage
	CommittedSuffrage() raftnode.Suffrage
}

// Admission decides, for each call and stream, which families (groups of RPCs, such as raft or join) a peer may use:
//
//	before Bind                               nothing, "the node is starting"
//	a removed node                            nothing, with the reason
//	a member                                  every node family (an observer: not raft)
//	a server of the library's configuration   every node family: after a restart the
//	                                          view may lag behind the log
//	a voter of the join reply                 every node family, until the first
//	                                          committed configuration is here
//	anyone else                               "join" alone; and raft, once a majority
//	                                          of the voters known here confirms it or an operator trusts it
type Admission struct {
	self    cluster.Identity
	logger  *slog.Logger
	now     func() time.Time
	engine  atomic.Pointer[engine]
	vouched vouching

	mu             sync.Mutex
	trusted        []fsm.NodeID
	operatorTrusts fsm.NodeID // a peer that is not a known member, but that an operator has allowed to connect until trustEnds
	trustEnds      time.Time
}

// engine holds the dependencies that Admission.Bind sets. NewAdmission cannot take them, because they need the transport endpoint, which in turn
// needs the Admission.
type engine struct {
	knowledge Knowledge
	control   Control
}

// NewAdmission returns a policy that admits nobody until Bind is called. Until then peers get transport.CodeStarting,
// which they retry, and not a permanent refusal.
func NewAdmission(self cluster.Identity, logger *slog.Logger, now func() time.Time) *Admission {
	if logger == nil {
		logger = slog.New(slog.DiscardHandler)
	}
	if now == nil {
		now = time.Now
	}
	a := &Admission{self: self, logger: logger, now: now}
	a.vouched.init()
	return a
}

// Bind gives the Admission the consensus engine and the transport endpoint, which do not exist yet when
// it is created. Register all RPC handlers, including the Registrar's, before calling Bind. A peer that
// finds a handler missing assumes that this node runs an older Forgeyard version, and does not retry.
func (a *Admission) Bind(k Knowledge, c Control) { a.engine.Store(&engine{knowledge: k, control: c}) }

// Trust accepts connections from the voters in v, which is the view from a join reply. It applies only
// until this node has built its own view from the Raft log.
func (a *Admission) Trust(v fsm.View) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.trusted = nil
	for _, m := range v.Members {
		if m.Role == fsm.Voter {
			a.trusted = append(a.trusted, m.Node)
		}
	}
}

// Close cancels the membership checks of unknown peers and waits for them.
func (a *Admission) Close() { a.vouched.close() }

// Admit decides whether a peer may make a call. It is used as transport.Config.Admit on the socket for traffic between nodes.
func (a *Admission) Admit(p transport.Peer, family transport.Family, method string) error {
	node := p.Node()
	if node.IsZero() {
		return transport.CodeWrongKind.Because("the peer %s is not a cluster node", p.Subject)
	}
	e := a.engine.Load()
	if e == nil {
		return transport.CodeStarting.Because("node %s has not started Raft yet", a.self.Node)
	}
	joins := family == transport.FamilyControl && method == methodJoin
	v := e.knowledge.View()
	if v.Tombstoned(node) {
		return transport.CodeRemoved.Because("node %s was removed from the cluster", node)
	}
	m, member := v.Member(node)
	switch {
	case member && m.Role == fsm.Observer && family == transport.FamilyRaft:
		return transport.CodeNotMember.Because("node %s is an observer, and may not send this request", node)
	case member, joins:
		return nil
	case e.knowledge.Suffrage().Contains(node):
		return nil
	case !v.Initialised() && a.trusts(node):
		return nil
	case family == transport.FamilyRaft && (a.trustedByOperator(node) || a.vouchedFor(e, node)):
		return nil
	}
	return transport.CodeNotMember.Because("node %s is not a member of the cluster", node)
}

// RefusedAsRemoved reports whether a peer refused a call because this node was removed from the cluster. It returns false
// for the opposite case, in which this node disconnected a removed peer. That error has the same code, but Remote is false.
func RefusedAsRemoved(err error) bool {
	var refusal *transport.Error
	return errors.As(err, &refusal) && refusal.Remote && refusal.Code == transport.CodeRemoved
}

func (a *Admission) trusts(node fsm.NodeID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Contains(a.trusted, node)
}
