// This file concerns all applications on the data of an undo. Package plan closes and stops them.

package undo

import (
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// awaitedClosure names an application that a present host still lets write, or returns "".
func (s *step) awaitedClosure() string {
	for _, e := range append(slices.Clip(s.Others), s.Application) {
		if e.Closure == nil || !e.Serves() || e.Deleted || !e.CanCloseWrites() {
			continue
		}
		present, _ := s.Place(e, e.Live.Selector)
		for _, host := range present {
			if !e.Reports[host].WritesClosed {
				return fmt.Sprintf("%s to stop writing on %s", e.Name, host)
			}
		}
	}
	return ""
}

// releaseOthers ends the closure of the other applications. Those without a check start again by themselves. They do
// not wait for the application, which may need them to become healthy.
func (s *step) releaseOthers() {
	if s.undo.Released {
		return
	}
	s.undo.Released = len(s.Others) > 0
	for _, e := range s.Others {
		check, found := s.Rollouts[s.progress.Checks[e.Name]]
		if !found || !e.AwaitsReturn(s.term.Generation) {
			continue
		}
		r := startFrom(e, check)
		migrates := func(r model.Return) bool { return r.Environment == e.Name && r.Migrates }
		if slices.ContainsFunc(s.undo.Returns, migrates) {
			r = migrateFrom(e, check)
		}
		r.ID, r.By = ulid.Make().String(), s.progress.By // It is no part of the undo, which may end first.
		s.change.Requests = append(s.change.Requests, r)
	}
}
