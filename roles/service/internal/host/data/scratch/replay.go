// This file downloads a moment: a base with the log that its server replays when it starts.

package scratch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"runtime"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// baseDownload names the download of a base in the scratch folder.
const baseDownload = "base"

// Unreplayable is the error for a base and a log on which no server starts.
type Unreplayable struct{ Cause error }

func (u Unreplayable) Error() string { return u.Cause.Error() }
func (u Unreplayable) Unwrap() error { return u.Cause }

// BaseFailure is the error for a base backup whose download has failed.
type BaseFailure struct{ error }

func (b BaseFailure) Unwrap() error { return b.error }

// Laid is a moment whose files are in the scratch folder.
type Laid struct {
	Snapshot model.Snapshot
	Filler   Filler
	Notes    []string // see pglog.Replay
	Warning  string
	End      restorepoint.Moment // where the replay stops; zero for the fleet's WAL
}

// Lay puts a moment into the empty scratch folder. If the service's server cannot use the base's files, the log is
// replayed here, which leaves a dump. Another major version needs the base's own server for that. Unlogged tables stay
// empty if `unlogged` is nil.
func (s Server) Lay(
	ctx context.Context, repo restic.Repository, m repository.Choice, unlogged *UnloggedRows,
) (result Laid, err error) {
	if m.InFleet != nil {
		return s.Receive(ctx, m)
	}
	facts, err := s.downloadBase(ctx, repo, m)
	if err != nil {
		return result, err
	}
	replay, err := s.unpack(ctx, m, facts)
	isOtherVersion := workspace.ExitCode(err) == pglog.ExitOtherVersion
	if isOtherVersion && (facts.Image == "" || !s.Rev.Pull) {
		return result, Unreplayable{fmt.Errorf("version %s cannot read the base, which version %s has written; "+
			"add --version %[2]s", s.Rev.Version, m.Snapshot.Version)}
	}
	if isOtherVersion {
		s.Rev = facts.RevisionLike(s.Rev)
		replay, err = s.unpack(ctx, m, facts)
	}
	if err != nil {
		return result, err
	}
	result = Laid{Snapshot: m.Snapshot, Filler: FromReplay{facts.History, unlogged}, Notes: replay.Notes}
	result.End = restorepoint.Moment{Time: m.Snapshot.Time, History: m.Point.Span.Stream, Position: uint64(replay.End)}
	result.Snapshot.LastCommit = replay.LastCommit
	needsDump := isOtherVersion || facts.Architecture != runtime.GOARCH || s.NeedsDump
	if !needsDump && facts.IsOfImage(s.Rev, m.Snapshot.Version) {
		return result, nil
	}
	var fitting pglog.Collation
	if !needsDump {
		fitting = facts.Collation
	}
	isDumped, warning, err := s.replayAndDump(ctx, result.Filler, fitting)
	if err != nil || !isDumped {
		return result, err
	}
	result.Warning = warning
	result.Snapshot.Dump, result.Snapshot.Bytes = true, volumes.Size(s.Folder.Volumes())
	result.Filler = FromDump{result.Snapshot}
	return result, nil
}

func (s Server) downloadBase(
	ctx context.Context, repo restic.Repository, m repository.Choice,
) (facts repository.BaseFacts, err error) {
	download := s.Folder.Restoring(baseDownload)
	s.Note("downloading the base %s", m.Stored.ShortID())
	if err := s.repositories.Download(ctx, repo, m.Stored.ID, download); err != nil {
		return facts, BaseFailure{err}
	}
	if _, err := volumes.CheckFetched(download); err != nil {
		return facts, err
	}
	root, err := os.OpenRoot(download)
	if err != nil {
		return facts, err
	}
	defer root.Close()
	text, err := root.ReadFile(path.Join(folder.BaseName, repository.BaseFile))
	if err != nil || json.Unmarshal(text, &facts) != nil || !facts.History.IsValid() {
		return facts, Unreplayable{fmt.Errorf("the base %s lacks its key", m.Stored.ShortID())}
	}
	return facts, volumes.Move(download, string(s.Folder))
}

// unpack streams the log into a container, so that the keeper writes no file of the service.
func (s Server) unpack(
	ctx context.Context, m repository.Choice, facts repository.BaseFacts,
) (replay pglog.Replay, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.Note("downloading the log up to %s", m.Snapshot.ID)
	input, archive := io.Pipe()
	unpacked := tasks.Async(func() (err error) {
		defer archive.Close()
		replay, err = m.Replay.Unpack(ctx, facts.History, archive)
		return err
	})
	err = s.Feed(ctx, s.Rev, pglog.UnpackCommand(facts.Directory), input)
	_ = input.Close() // Closing a pipe never fails.
	if err != nil {
		cancel()
	}
	failure := <-unpacked
	isConsequence := errors.Is(failure, io.ErrClosedPipe) || errors.Is(failure, context.Canceled)
	if failure != nil && (err == nil || !isConsequence && workspace.ExitCode(err) != pglog.ExitOtherVersion) {
		return replay, failure
	}
	if err != nil {
		return replay, fmt.Errorf("the log cannot be unpacked: %w", err)
	}
	return replay, nil
}

// replayAndDump replays the log. It keeps the server's files if that has the collation `fitting`, which may be empty.
// Otherwise their indexes may be in the wrong order, and it leaves only a dump in the volumes.
func (s Server) replayAndDump(
	ctx context.Context, replay Filler, fitting pglog.Collation,
) (isDumped bool, warning string, err error) {
	isReplayed := false
	s.KeepsFiles = fitting != ""
	err = s.ForReplay().WhileServing(ctx, func(ctx context.Context) (err error) {
		if warning, err = replay.Fill(ctx, s.Workspace, s.Rev, nil); err != nil {
			return err
		}
		isReplayed = true
		if fitting != "" && s.collation(ctx) == fitting {
			return nil
		}
		isDumped = true
		s.Note("dumping, because the target cannot use the base's files")
		_, err = s.Ask(ctx, s.Rev, dumps.Dump(s.Rev.Service), nil, workspace.LoadLimit)
		return err
	})
	switch {
	case err != nil && !isReplayed:
		return false, "", Unreplayable{err}
	case err != nil || !isDumped:
		return false, "", err
	}
	return true, warning, s.keepOnlyDump(ctx)
}

// collation returns that of the server that is running, or "" if it cannot be asked.
func (s Server) collation(ctx context.Context) (c pglog.Collation) {
	server, err := s.Server(s.Rev)
	if err == nil {
		c, err = server.Collation(ctx)
	}
	if err != nil {
		s.Logger.Warn("cannot read the collation of a replayed server, so its data goes through a dump", "err", err)
		return ""
	}
	return c
}

func (s Server) keepOnlyDump(ctx context.Context) (err error) {
	for _, name := range volumes.Names(s.Folder) {
		if name != model.DumpsVolume {
			err = errors.Join(err, s.Machine.RemoveRestored(ctx, s.Folder.Volumes(name)))
		}
	}
	return err
}

// ForReplay returns s without the service's health check, which fails for as long as a replay takes.
func (s Server) ForReplay() Server {
	s.Rev.Service.Health.Command = nil
	return s
}
