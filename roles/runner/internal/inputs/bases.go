// This file unpacks a job's input archives. A source archive may hold only the changes to a base
// source tree. The agent caches each base, and verifies it at every use.

package inputs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
)

// Fetch writes a verified blob to a file. name describes the blob in messages.
type Fetch func(ctx context.Context, name string, d model.Digest, file string) error

// These are the paths in a workspace at which an archive is downloaded and unpacked, before its files move to the working directory.
const (
	archiveFile = workspace.Stage + "/archive"
	freshTree   = workspace.Stage + "/tree"
	// changedTree is the directory for unpacking the files that have changed since the base. From there
	// they are merged into an already unpacked copy of the base.
	changedTree = workspace.Stage + "/changed"
)

// unpacking is the state for unpacking one downloaded archive, from archiveFile into the directory freshTree.
type unpacking struct {
	*Unpacker
	lease  string
	w      *workspace.Workspace
	fetch  Fetch
	limits artifact.Limits
}

func (u unpacking) unpackWhole(ctx context.Context) (artifact.Contents, error) {
	f, err := os.Open(u.w.Path(archiveFile))
	if err != nil {
		return artifact.Contents{}, err
	}
	defer f.Close()
	return artifact.UnpackZstd(ctx, f, u.w.Path(freshTree), u.limits)
}

// unpackSource unpacks a job's source code into freshTree. The archive holds either the whole tree, or changes that must be applied to a base.
func (u unpacking) unpackSource(ctx context.Context) (artifact.Contents, error) {
	var base model.Digest
	had, err := u.withChanges(func(changes *sourcebase.Changes) (artifact.Contents, error) {
		base = changes.Base
		return u.unpackOnPrepared(ctx, changes)
	})
	if errors.Is(err, sourcebase.ErrWhole) {
		return u.unpackWhole(ctx)
	}
	if err != nil {
		if !errors.Is(err, errNotPrepared) && ctx.Err() == nil {
			u.cfg.Logger.Warn("a source tree that was unpacked in advance cannot be used, so the source is unpacked again", "lease", u.lease, "err", err)
		}
		if err = errors.Join(workspace.RemoveAll(u.w.Path(freshTree)), workspace.RemoveAll(u.w.Path(changedTree))); err == nil {
			had, err = u.unpackOnKeptBase(ctx)
		}
	}
	if err == nil {
		u.preparations.want(wantedTree{base, had.Bytes + int64(had.Entries)*cache.BlockSize}, u.cfg.Slots)
	}
	return had, err
}

func (u unpacking) withChanges(use func(*sourcebase.Changes) (artifact.Contents, error)) (artifact.Contents, error) {
	f, err := os.Open(u.w.Path(archiveFile))
	if err != nil {
		return artifact.Contents{}, err
	}
	defer f.Close()
	changes, err := sourcebase.Open(f)
	if err != nil {
		return artifact.Contents{}, err
	}
	defer changes.Close()
	return use(changes)
}

var errNotPrepared = errors.New("no source tree was unpacked in advance")

// unpackOnPrepared is the fast path of unpackOnBase. It builds a job's source tree by applying the changes
// to a copy of the base that is already unpacked. If it fails, the caller falls back to unpackOnBase.
func (u unpacking) unpackOnPrepared(ctx context.Context, changes *sourcebase.Changes) (had artifact.Contents, err error) {
	seal := u.cfg.Store.TakeTree(changes.Base, u.w.Path(freshTree))
	if seal == nil {
		return had, errNotPrepared
	}
	// Replace a missing or future modification time here, so that the files of the base and the changed
	// files get the same one. Otherwise Unpack would pick a time of its own.
	if now := time.Now(); changes.Time.Unix() <= 0 || changes.Time.After(now) {
		changes.Time = now.Add(-time.Second).Truncate(time.Second)
	}
	if had, err = seal.Claim(ctx, u.w.Path(freshTree), changes.Header); err != nil {
		return had, err
	}
	var added artifact.Contents
	err = sourcebase.Pipe(changes.Alone, func(plain io.Reader) (err error) {
		added, err = artifact.Unpack(ctx, plain, u.w.Path(changedTree), u.limits)
		return err
	})
	if err != nil {
		return had, err
	}
	had.Bytes, had.Entries = had.Bytes+added.Bytes, had.Entries+added.Entries
	if most := u.limits.WithDefaults(); had.Bytes > most.Bytes || had.Entries > most.Entries {
		return had, artifact.ErrLimit
	}
	return had, errors.Join(u.w.Merge(changedTree, freshTree), os.RemoveAll(u.w.Path(changedTree)))
}

func (u unpacking) unpackOnKeptBase(ctx context.Context) (artifact.Contents, error) {
	renew, fetched := false, false
	unpack := func(changes *sourcebase.Changes) (had artifact.Contents, err error) {
		had, fetched, err = u.unpackOnBase(ctx, changes, renew)
		return had, err
	}
	had, err := u.withChanges(unpack)
	if err != nil && !fetched && ctx.Err() == nil {
		// Fetch the base archive again, whatever the error was. The cached copy may be corrupt, and that can
		// cause any kind of error before its digest is checked.
		u.cfg.Logger.Warn("the changed source files cannot be applied to the cached base archive; fetching that archive again", "lease", u.lease, "err", err)
		renew = true
		return u.withChanges(unpack)
	}
	return had, err
}

// unpackOnBase rebuilds a job's source tree from a base archive and the changes made since that base. The result
// "fetched" is true if it tried to download the base. On an error, it leaves no freshTree directory behind.
func (u unpacking) unpackOnBase(ctx context.Context, changes *sourcebase.Changes, renew bool) (had artifact.Contents, fetched bool, err error) {
	stage := filepath.Join(u.w.Path(workspace.Stage), "base")
	if err := os.Mkdir(stage, 0o700); err != nil {
		return had, false, err
	}
	base, err := u.cfg.Store.Open(ctx, baseKey(changes.Base), stage, renew, func(path string) error {
		fetched = true
		return u.fetch(ctx, "its source", changes.Base, path)
	})
	u.discard(stage) // Remove the temporary directory now. Evicted caches were moved into it, and would count towards the job's disk usage.
	if err != nil {
		if ctx.Err() != nil && !transfer.IsTemporary(err) {
			err = &transfer.TemporaryError{Err: err} // The failure is temporary, because the time was spent waiting for another job's download.
		}
		return had, fetched, fmt.Errorf("the base source archive cannot be fetched: %w", err)
	}
	defer base.Close()
	err = sourcebase.Pipe(func(whole io.Writer) error {
		hash := sha256.New() // Hash the same bytes that are unpacked, because a running job may modify the file.
		if err := changes.Assemble(io.TeeReader(base, hash), whole); err != nil {
			return err
		}
		if model.Digest(hash.Sum(nil)) != changes.Base {
			return errors.New("the base source archive does not have the expected digest")
		}
		return nil
	}, func(whole io.Reader) (err error) {
		had, err = artifact.Unpack(ctx, whole, u.w.Path(freshTree), u.limits)
		return err
	})
	return had, fetched, err
}
