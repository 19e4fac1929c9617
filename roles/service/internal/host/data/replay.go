// This file downloads a moment: a base with the log that its server replays when it starts.

package data

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"runtime"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// baseDownload names the download of a base in the scratch folder.
const baseDownload = "base"

// unreplayable is the error for a base and a log on which no server starts.
type unreplayable struct{ error }

func (u unreplayable) Unwrap() error { return u.error }

// fromReplay waits for a server that replays its log.
type fromReplay struct{ system string }

func (fromReplay) needsServer() bool { return true }

func (f fromReplay) fill(ctx context.Context, r Restores, rev model.Revision, _ *output.Tail) (string, error) {
	said, err := r.ask(ctx, rev, dumps.AwaitReplay(rev.Service, f.system), nil, loadLimit)
	if err != nil {
		return "", fmt.Errorf("the log cannot be replayed: %w", err)
	}
	return string(said), nil
}

// laid is a moment whose files are in a scratch folder.
type laid struct {
	snapshot model.Snapshot
	filler   filler
	notes    []string
	warning  string
	// origin is set for a database elsewhere; see wire.RestoreOutcome.
	origin restic.Origin
}

// fetchMoment downloads the moment that Check has chosen.
func (r Restores) fetchMoment(ctx context.Context, o wire.Rollout, m *moment) (result laid, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	rev, download := o.Candidate.Revision, r.Folder.Restoring(o.ID)
	s, release := r.openScratch(scratchJob{
		name: string(process.Load), rev: rev, log: io.Discard, until: time.Now().Add(loadLimit), cancel: cancel,
	})
	defer release()
	if err := errors.Join(r.Machine.RemoveRestored(ctx, download), s.createScratch()); err != nil {
		return result, err
	}
	r.Loop.Go(func() { r.watchSpace(ctx, cancel) })
	err = r.ofRollout(ctx, o.ID, rev, func(ctx context.Context, repository restic.Repository, settings wire.Repository) error {
		if err := r.recordRestore(ctx, repository, settings, o.ID, m.ID); err != nil {
			return err
		}
		err := staging.WriteSynced(string(s.Folder), func() (err error) {
			result, err = s.lay(ctx, repository, m)
			return err
		})
		if err != nil || m.replay != nil {
			return err
		}
		known, err := r.Daemon.Migrations(ctx, r.Folder.Environment(), o.ID, m.Time)
		if err != nil {
			return fmt.Errorf("the migrations of that moment cannot be fetched: %w", err)
		}
		isRecovered := settings.Restored || settings.Last.ID == ""
		result.snapshot.Migrations = migrationsOf(known, isRecovered && o.Restore.EndOfLog, m.base, result.notes)
		return nil
	})
	if err != nil && ctx.Err() != nil {
		return result, context.Cause(ctx)
	}
	if err != nil {
		return result, err
	}
	if err := errors.Join(os.MkdirAll(download, 0o700), volumes.Move(string(s.Folder), download)); err != nil {
		return result, err
	}
	return result, staging.SyncFileSystem(download)
}

// lay puts a moment into the empty scratch folder. If the service's server cannot use the base's files, the log is
// replayed here, which leaves a dump. Another major version needs the base's own server for that.
func (s scratch) lay(ctx context.Context, repository restic.Repository, m *moment) (result laid, err error) {
	if m.replay != nil {
		return s.receive(ctx, m)
	}
	facts, err := s.downloadBase(ctx, repository, m)
	if err != nil {
		return result, err
	}
	replay, err := s.unpack(ctx, m, facts)
	isOtherVersion := exitCodeOf(err) == pglog.ExitOtherVersion
	if isOtherVersion && (facts.Image == "" || !s.rev.Pull) {
		return result, unreplayable{fmt.Errorf("version %s cannot read the base, which version %s has written; "+
			"add --version %[2]s", s.rev.Version, m.Version)}
	}
	if isOtherVersion {
		s.rev = facts.revisionLike(s.rev)
		replay, err = s.unpack(ctx, m, facts)
	}
	if err != nil {
		return result, err
	}
	result = laid{snapshot: m.Snapshot, filler: fromReplay{facts.System}, notes: replay.Notes}
	result.snapshot.LastCommit = replay.LastCommit
	needsDump := isOtherVersion || facts.Architecture != runtime.GOARCH || s.needsDump
	if !needsDump && facts.isOfImage(s.rev, m.Version) {
		return result, nil
	}
	var fitting pglog.Collation
	if !needsDump {
		fitting = facts.Collation
	}
	isDumped, warning, err := s.replayAndDump(ctx, result.filler, fitting)
	if err != nil || !isDumped {
		return result, err
	}
	result.warning = warning
	result.snapshot.Dump, result.snapshot.Bytes = true, volumes.Size(s.Folder.Volumes())
	result.filler = fromDump{result.snapshot}
	return result, nil
}

func (s scratch) downloadBase(
	ctx context.Context, repository restic.Repository, m *moment,
) (facts baseFacts, err error) {
	download := s.Folder.Restoring(baseDownload)
	s.note("downloading the base %s", m.base.ShortID())
	if err := s.downloadInto(ctx, repository, m.base.ID, download); err != nil {
		return facts, err
	}
	if _, err := volumes.CheckFetched(download); err != nil {
		return facts, err
	}
	root, err := os.OpenRoot(download)
	if err != nil {
		return facts, err
	}
	defer root.Close()
	text, err := root.ReadFile(path.Join(folder.BaseName, baseFile))
	if err != nil || json.Unmarshal(text, &facts) != nil || !facts.History.IsValid() {
		return facts, unreplayable{fmt.Errorf("the base %s lacks its key", m.base.ShortID())}
	}
	return facts, volumes.Move(download, string(s.Folder))
}

// isOfImage reports whether a revision has the image that has written the base, which was taken of a version.
func (f baseFacts) isOfImage(rev model.Revision, version string) bool {
	if f.Digest == "" {
		return !rev.Pull && rev.Version == version
	}
	return f.Digest == imageDigest(rev)
}

// revisionLike returns a revision that starts the base's own server, with the variables and secrets of another.
func (f baseFacts) revisionLike(rev model.Revision) model.Revision {
	s := &rev.Service
	s.Image, rev.ImageDigest, s.Run, s.Args, s.Volumes = f.Image, f.Digest, f.Run, f.Args, f.Volumes
	env := map[string]string{}
	maps.Copy(env, rev.Env)
	env["PGDATA"] = f.Directory
	rev.Env = env
	return rev
}

// unpack streams the log into a container, so that the keeper writes no file of the service.
func (s scratch) unpack(ctx context.Context, m *moment, facts baseFacts) (replay pglog.Replay, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.note("downloading the log up to %s", m.ID)
	input, archive := io.Pipe()
	unpacked := tasks.Async(func() (err error) {
		defer archive.Close()
		replay, err = m.plan.Unpack(ctx, facts.History, archive)
		return err
	})
	err = s.feed(ctx, s.rev, pglog.UnpackCommand(facts.Directory), input)
	_ = input.Close() // Closing a pipe never fails.
	if err != nil {
		cancel()
	}
	failure := <-unpacked
	isConsequence := errors.Is(failure, io.ErrClosedPipe) || errors.Is(failure, context.Canceled)
	if failure != nil && (err == nil || !isConsequence && exitCodeOf(err) != pglog.ExitOtherVersion) {
		return replay, failure
	}
	if err != nil {
		return replay, fmt.Errorf("the log cannot be unpacked: %w", err)
	}
	return replay, nil
}

// replayAndDump replays the log. It keeps the server's files if that has the collation `fitting`, which may be empty.
// Otherwise their indexes may be in the wrong order, and it leaves only a dump in the volumes.
func (s scratch) replayAndDump(
	ctx context.Context, replay filler, fitting pglog.Collation,
) (isDumped bool, warning string, err error) {
	isReplayed := false
	s.keepsFiles = fitting != ""
	err = s.forReplay().whileServing(ctx, func(ctx context.Context) (err error) {
		if warning, err = replay.fill(ctx, s.Restores, s.rev, nil); err != nil {
			return err
		}
		isReplayed = true
		if fitting != "" && s.collation(ctx) == fitting {
			return nil
		}
		isDumped = true
		s.note("dumping, because the target cannot use the base's files")
		_, err = s.ask(ctx, s.rev, dumps.Dump(s.rev.Service), nil, loadLimit)
		return err
	})
	switch {
	case err != nil && !isReplayed:
		return false, "", unreplayable{err}
	case err != nil || !isDumped:
		return false, "", err
	}
	return true, warning, s.keepOnlyDump(ctx)
}

// collation returns that of the server that is running, or "" if it cannot be asked.
func (s scratch) collation(ctx context.Context) (c pglog.Collation) {
	server, err := s.serverOf(s.rev)
	if err == nil {
		c, err = server.Collation(ctx)
	}
	if err != nil {
		s.Logger.Warn("cannot read the collation of a replayed server, so its data goes through a dump", "err", err)
		return ""
	}
	return c
}

func (s scratch) keepOnlyDump(ctx context.Context) (err error) {
	for _, name := range volumes.Names(s.Folder) {
		if name != model.DumpsVolume {
			err = errors.Join(err, s.Machine.RemoveRestored(ctx, s.Folder.Volumes(name)))
		}
	}
	return err
}

// forReplay returns s without the service's health check, which fails for as long as a replay takes.
func (s scratch) forReplay() scratch {
	s.rev.Service.Health.Command = nil
	return s
}
