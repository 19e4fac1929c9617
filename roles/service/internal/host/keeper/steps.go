// This file implements the slow parts of a rollout's steps, which run outside the environment's event loop.

package keeper

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/restore"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/revisions"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// result is the outcome of a step's work.
type result struct {
	err       error
	log       []string
	files     string
	image     string // the image's digest in its registry
	warning   string
	snapshot  model.Snapshot
	chosen    *restore.Choice
	prepared  *restore.Replacement
	blameless bool // true if err was caused by the host, and not by the candidate
}

type (
	work = func(context.Context) result
	job  = eventloop.Job[result]
)

// steps creates the functions that carry out each step of a rollout on this host. It is safe for concurrent use.
type steps struct {
	revisions *revisions.Store
	runner    *process.Runner
	restores  *restore.Restores
	locks     eventloop.Locks
}

// stage returns a function that puts a revision's files on the host. It reuses files from the instance
// "base", which may be nil. The parameter wasLive is true if the revision is or has been live.
func (s *steps) stage(rev model.Revision, base *wire.Instance, wasLive bool) work {
	job := staging.Job{Revision: rev, WasLive: wasLive}
	if base != nil {
		job.Prior = base.Revision
	}
	return func(ctx context.Context) result {
		staged, err := s.revisions.Stage(ctx, job)
		return result{err: err, image: staged.ImageDigest, warning: staged.Warning, blameless: !staging.IsBadRelease(err)}
	}
}

// stageCandidate puts a rollout's candidate on the host. It also runs every check that is possible while the live instance is still serving.
func (s *steps) stageCandidate(o wire.Rollout, base *wire.Instance, wasLive bool) work {
	rev := o.Candidate.Revision
	stage := s.stage(rev, base, wasLive)
	return func(ctx context.Context) result {
		r := stage(ctx)
		if r.err == nil && o.OtherPorts != nil {
			values, err := s.runner.Secrets.Values(rev)
			if err == nil {
				err = wire.CheckPorts(o.OtherPorts, rev, values)
			}
			r.err = err
			r.blameless = false
		}
		if r.err == nil && o.Restore != nil {
			if r.chosen, r.err = s.restores.Check(ctx, o); r.err == nil {
				r.snapshot = r.chosen.Snapshot
			}
		}
		r.blameless = r.blameless || o.Restore != nil
		return r
	}
}

// fetch returns a function that makes a snapshot ready beside the volumes. `running` is the revision that runs on the
// present volumes, or nil.
func (s *steps) fetch(o wire.Rollout, chosen *restore.Choice, running *model.Revision) work {
	return func(ctx context.Context) result {
		var last output.Tail
		prepared, err := s.restores.Fill(ctx, o, chosen, running, &last)
		if err != nil {
			return result{err: err, log: last.Lines(), blameless: true}
		}
		return result{prepared: prepared, snapshot: prepared.Snapshot, warning: prepared.Warning()}
	}
}

// readSequences returns a function that asks a server for the last thing that a restore keeps of it.
func (s *steps) readSequences(p restore.Replacement, running *model.Revision) work {
	return func(ctx context.Context) result {
		prepared := s.restores.ReadSequences(ctx, p, running)
		return result{prepared: prepared, warning: prepared.Warning()}
	}
}

// finishRestore returns a function that completes a restore in the new instance, before that instance's port is opened.
// The effective timeout is enforced by the coordinator.
func (s *steps) finishRestore(rev model.Revision, p restore.Replacement) work {
	return func(ctx context.Context) result {
		var last output.Tail
		warning, err := s.restores.Finish(ctx, rev, p, &last)
		return result{err: err, warning: warning, log: last.Lines(), blameless: true}
	}
}

func (s *steps) before(rev model.Revision) work {
	return func(ctx context.Context) result {
		unlock, err := s.locks.Lock(ctx, string(process.Before))
		if err != nil {
			return result{err: err}
		}
		defer unlock()
		var last output.Tail
		err = s.runner.RunToEnd(ctx, rev, process.Before, rev.Service.Before, time.Duration(rev.Service.Timeout), &last)
		return result{err: err, log: withAdvice(last.Lines(), false)}
	}
}

func (s *steps) verify(rev model.Revision) work {
	return func(ctx context.Context) result {
		if err := s.revisions.Verify(ctx, rev); err != nil {
			return result{err: err}
		}
		return result{files: model.FilesDigest(rev.Files)}
	}
}
