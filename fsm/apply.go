// This file applies a log entry to the state. Every replica computes the same result or the same rejection.

package fsm

// Apply applies the proposal in the log entry with the given index and term. The outcome depends only on the state, the
// term and the proposal. The error is always a *Rejection, in which case nothing has changed except the state's log
// position.
//
// If the request id is among the last MaxRecent accepted requests, Apply changes nothing and returns the original
// result with Replay set. Rejected requests are not remembered, so a retry of one is evaluated again.
func (s *State) Apply(index, term uint64, p Proposal) (Result, error) {
	s.at = entry{Index: index, Term: term}
	if res, ok := s.body.replay(p.Request); ok {
		return res, nil
	}
	if err := p.check(); err != nil {
		return Result{}, s.body.withConfig(reject(RejectInvalid, "%s", err))
	}
	// Commands work on a copy, so that a rejection cannot leave a partial change behind.
	next := s.body.clone()
	if next.ClusterID.IsZero() && p.Command.Kind() != KindInitCluster {
		return Result{}, reject(RejectUninitialised, "the cluster is not initialised")
	}
	if rej := admits(next.Feature, p.Command); rej != nil {
		return Result{}, s.body.withConfig(rej)
	}
	res, rej := p.Command.apply(&next, s.at)
	if rej != nil {
		return Result{}, s.body.withConfig(rej)
	}
	res.Config = next.Config.Version
	next.remember(p.Request, res)
	s.body = next
	return res, nil
}

// withConfig adds the current version of the membership to a rejection, so that the proposer can correct its proposal.
func (b *body) withConfig(r *Rejection) *Rejection {
	r.Config = b.Config.Version
	return r
}

func (b *body) replay(id RequestID) (Result, bool) {
	for _, r := range b.Recent {
		if r.ID == id {
			r.Result.Replay = true
			return r.Result, true
		}
	}
	return Result{}, false
}

func (b *body) remember(id RequestID, res Result) {
	if len(b.Recent) == MaxRecent {
		b.Recent = append(b.Recent[:0], b.Recent[1:]...)
	}
	b.Recent = append(b.Recent, request{ID: id, Result: res})
}
