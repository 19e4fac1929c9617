// This file restores a moment: it downloads a base backup, and lets a server of ours replay the WAL onto it.

package scratch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/repository"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// baseDownload names the download of a base in the scratch folder.
const baseDownload = "base"

// BaseFailure is the error for a base backup that cannot be downloaded, or that its journal does not fit.
type BaseFailure struct{ Cause error }

func (b BaseFailure) Error() string { return b.Cause.Error() }
func (b BaseFailure) Unwrap() error { return b.Cause }

// Laid is a moment whose files or dump are in the scratch folder.
type Laid struct {
	Snapshot model.Snapshot
	Notes    []string // see pglog.Replay
	Warning  string
	End      restorepoint.Moment // where the replay has stopped; zero for the fleet's WAL
	History  pglog.History       // that of the base backup; zero if only a dump is left
}

// Moment says what to replay.
type Moment struct {
	repository.Choice
	Unlogged *UnloggedRows // nil leaves the unlogged tables empty
	// Prepare is called while the replayed server runs, if the service can use its files. It may be nil.
	Prepare func(context.Context, model.Snapshot) error
	// Visit, unless it is nil, is called in place of all that follows the replay. The files are of no use afterwards.
	Visit func(context.Context, Server) error
}

// Lay puts a moment into the empty scratch folder. If the service's server cannot use the replayed files, it leaves a
// dump. Another major version needs the base's own image for that.
func (s Server) Lay(ctx context.Context, repo restic.Repository, m Moment) (result Laid, err error) {
	if m.InFleet != nil {
		return s.Receive(ctx, m.Choice)
	}
	facts, err := s.downloadBase(ctx, repo, m.Choice)
	if err != nil {
		return result, err
	}
	facts.Needs = facts.Needs.And(s.needsOfLive(ctx))
	s.NeedsDump = s.NeedsDump || facts.Architecture != runtime.GOARCH
	result, err = s.replay(ctx, m, facts)
	if errors.Is(err, errOtherVersion) {
		if facts.Image == "" || !s.Rev.Pull {
			return result, pglog.Unreplayable{Cause: fmt.Errorf("version %s cannot read the base backup, "+
				"which version %s has written; add --version %[2]s", s.Rev.Version, m.Snapshot.Version)}
		}
		s.Rev, s.NeedsDump = facts.RevisionLike(s.Rev), true
		result, err = s.replay(ctx, m, facts)
	}
	if err != nil || !result.Snapshot.Dump {
		return result, err
	}
	err = s.KeepOnlyDump(ctx)
	result.Snapshot.Bytes = volumes.Size(s.Folder.Volumes())
	return result, err
}

// needsOfLive returns what the environment's own server runs with, or nothing if it does not answer at once.
func (s Server) needsOfLive(ctx context.Context) (needs pglog.Needs) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	s.Folder = s.Live
	if server, err := s.Server(s.Rev); err == nil {
		needs, _ = server.Needs(ctx) // The base backup has recorded its own.
	}
	return needs
}

func (s Server) downloadBase(
	ctx context.Context, repo restic.Repository, m repository.Choice,
) (facts repository.BaseFacts, err error) {
	download := s.Folder.Restoring(baseDownload)
	s.Note("downloading the base backup %s", m.Stored.ShortID())
	err = staging.WriteSynced(string(s.Folder), func() error {
		return s.repositories.Download(ctx, repo, m.Stored.ID, download)
	})
	if err != nil {
		return facts, BaseFailure{err}
	}
	if _, err := volumes.CheckFetched(download); err != nil {
		return facts, err
	}
	if facts, err = repository.ReadFacts(download, m.Stored); err != nil {
		return facts, err
	}
	return facts, volumes.Move(download, string(s.Folder))
}

// replay replays the WAL onto the base backup, and then prepares its files or dumps it.
func (s Server) replay(ctx context.Context, m Moment, facts repository.BaseFacts) (result Laid, err error) {
	server, err := s.Server(s.Rev)
	if err != nil {
		return result, err
	}
	s.Note("replaying the WAL up to %s", m.Snapshot.ID)
	replayer := pglog.Replayer{
		History: facts.History, Directory: facts.Directory, Needs: facts.Needs, Server: server, Run: s.runReplayer,
	}
	err = m.Replay.Replay(ctx, replayer, func(ctx context.Context, replay pglog.Replay) error {
		if m.Visit != nil {
			return m.Visit(ctx, s)
		}
		result = Laid{Snapshot: m.Snapshot, Notes: replay.Notes}
		result.End = restorepoint.Moment{
			Time: m.Snapshot.Time, History: m.Point.Span.Stream, Position: uint64(replay.End),
		}
		result.Snapshot.LastCommit = replay.LastCommit
		warnings, err := m.Unlogged.fill(ctx, s.Workspace, s.Rev, server.InTemplate())
		if err != nil {
			return err
		}
		result.Warning = strings.Join(append(replay.Warnings(""), warnings...), "\n")
		if result.Snapshot.Dump = !s.canUseFiles(ctx, server, facts, m.Snapshot.Version); result.Snapshot.Dump {
			s.Note("dumping, because the target cannot use the base backup's files")
			_, err = s.Ask(ctx, s.Rev, dumps.Dump(s.Rev.Service), nil, workspace.LoadLimit)
			return err
		}
		if result.History = facts.History; m.Prepare == nil {
			return nil
		}
		// A sync during the replay would also write the WAL, which is deleted soon.
		return staging.WriteSynced(string(s.Folder), func() error { return m.Prepare(ctx, result.Snapshot) })
	})
	return result, err
}

var errOtherVersion = errors.New("the image has another major version")

// runReplayer implements pglog.Replayer.Run. The WAL goes into the container, so the keeper writes no file of the
// service.
func (s Server) runReplayer(ctx context.Context, argv []string, input io.Reader, out, errs io.Writer) error {
	rev, killed := s.Rev, false
	rev.Service.Signal = model.SignalMain
	c := workspace.Command(rev, argv, time.Until(s.Until))
	c.KeepsFiles, c.OffersOwner, c.Killed = true, true, func() { killed = true }
	c.Copy, c.Attached = io.Discard, &process.Attachment{Input: input, Bulk: true, Output: out, Errors: errs}
	err := s.Runner.Run(ctx, rev, c, new(output.Tail))
	switch {
	case killed:
		return errNotStopped(rev)
	case ctx.Err() != nil:
		return nil
	case workspace.ExitCode(err) == pglog.ExitOtherVersion:
		return errOtherVersion
	}
	return err
}

// canUseFiles reports whether the service's server works on the files of a replayed one. Their indexes may be in the
// wrong order for another image, and a tablespace outside the volumes ends with its container.
func (s Server) canUseFiles(ctx context.Context, server pglog.Server, facts repository.BaseFacts, version string) bool {
	if s.NeedsDump {
		return false
	}
	tablespaces, err := server.Tablespaces(ctx)
	collation, isOfImage := facts.Collation, facts.IsOfImage(s.Rev, version)
	if err == nil && !isOfImage {
		collation, err = server.Collation(ctx)
	}
	if err != nil {
		s.Logger.Warn("cannot examine a replayed server, so its data goes through a dump", "err", err)
		return false
	}
	return collation == facts.Collation && !slices.ContainsFunc(repository.Unkept(tablespaces, s.Rev.Service),
		func(t pglog.Tablespace) bool { return t.HasTables })
}

// KeepOnlyDump deletes all other volumes.
func (s Server) KeepOnlyDump(ctx context.Context) (err error) {
	for _, name := range volumes.Names(s.Folder) {
		if name != model.DumpsVolume {
			err = errors.Join(err, s.Machine.RemoveRestored(ctx, s.Folder.Volumes(name)))
		}
	}
	return err
}
