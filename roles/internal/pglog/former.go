// This file changes the store of a shipper. The history in the former store continues until the new store has a base
// backup, so no commit is unprotected meanwhile, even if the new store does not work.

package pglog

import (
	"context"
	"time"
)

// formerHistory is the history in the former store. It ends with the shipper, because nobody has its credentials then.
type formerHistory struct {
	history History
	store   Store
	job     *Shipment // nil until it has been started
}

// Reset ends the present history, because no store is used any more.
func (s *Shipper) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.endFormer()
	s.leaveStore()
}

// ChangeStore says that Open returns another store from now on, in which the next base backup begins a history.
func (s *Shipper) ChangeStore() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if store := s.keyring().known.Load(); store != nil && s.state.isRestorable() && !s.state.History.IsJournal {
		s.endFormer()
		s.former = &formerHistory{history: s.state.History, store: *store}
	}
	s.leaveStore()
}

func (s *Shipper) leaveStore() {
	s.keys, s.baseProblem, s.failures, s.retryAt = nil, "", 0, time.Time{}
	if s.state.History.ID != "" {
		s.giveUp(s.state.History.ID, "")
		s.safeUntil = time.Time{}
	}
}

// steerFormer makes the former history's job follow the source. The caller holds the mutex.
func (s *Shipper) steerFormer() {
	f := s.former
	if f == nil {
		return
	}
	if f.job != nil && !f.job.HasStopped() {
		if s.source != nil && f.job.source.ID == s.source.ID {
			return
		}
		f.job.cancel(errStopped)
	}
	if s.source != nil {
		open := func(context.Context, error) (Store, error) { return f.store, nil }
		f.job = s.launch(f.job, s.newReceiver(f.history, open), s.receive)
	}
}

// endFormer stops the former history, if there is one. The next review of a slot drops its slot. The caller holds the
// mutex.
func (s *Shipper) endFormer() {
	f := s.former
	if f == nil {
		return
	}
	if f.job != nil {
		f.job.cancel(errStopped)
	}
	s.former = nil
	s.steer()
}

func (s *Shipper) formerID() string {
	if s.former == nil {
		return ""
	}
	return s.former.history.ID
}

// needsSlot implements Receiver.NeedsSlot.
func (s *Shipper) needsSlot(history string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.beginning || history == s.state.History.ID || history == s.formerID()
}
