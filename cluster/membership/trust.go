// This file implements `cluster trust`, which lets an operator vouch for an unknown Raft peer. It is
// needed when none of this node's known voters can confirm that the peer is a member.

package membership

import (
	"net/http"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
)

// trustDuration is how long TrustPeer trusts an unknown node. It is long enough to receive that node's
// Raft log, which shows that the node is a member.
const trustDuration = 10 * time.Minute

// TrustPeer lets one unknown node send Raft messages to this process, for a limited time.
// Its certificate is still verified, and a removed id is refused.
func (a *Admission) TrustPeer(node fsm.NodeID) (model.Trusted, error) {
	out := model.Trusted{APIVersion: apiVersion, Kind: "Trust", Node: node}
	if node.IsZero() {
		return out, access.ErrBadRequest.Because("the node id is missing")
	}
	if e := a.engine.Load(); e != nil {
		v := e.knowledge.View()
		if v.Tombstoned(node) {
			return out, ErrRemoved.Because("node %s was removed from the cluster and may never return", node)
		}
		if _, out.Already = v.Member(node); out.Already {
			return out, nil
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.operatorTrusts, a.trustEnds = node, a.now().Add(trustDuration)
	out.Seconds = int64(trustDuration / time.Second)
	return out, nil
}

func (a *Admission) trustedByOperator(node fsm.NodeID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return node == a.operatorTrusts && a.now().Before(a.trustEnds)
}

// TrustRoutes returns POST /v1/cluster/trust. It acts on one node, so it must be served only on the administration
// socket.
func TrustRoutes(a *Admission) []access.Route {
	serve := func(w http.ResponseWriter, r *http.Request) {
		var in model.TrustRequest
		if err := access.ReadJSON(w, r, &in); err != nil {
			access.WriteError(w, err)
			return
		}
		access.Describe(r.Context(), in.Node.String(), "")
		out, err := a.TrustPeer(in.Node)
		if err != nil {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, out)
	}
	return []access.Route{{
		Method: http.MethodPost, Pattern: "/v1/cluster/trust", Permission: access.ClusterManage, Audit: "cluster.trust", Handler: http.HandlerFunc(serve),
	}}
}
