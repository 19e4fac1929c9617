// A source that is the changes to a base. The agent keeps the base among its caches, and checks its digest at each use.

package agent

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
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
	"github.com/forgeyard/forgeyard/roles/runner/internal/cache"
)

func baseKey(base artifact.Digest) string { return base.Hex()[:32] }

// unpackSource unpacks a whole source into freshTree, or the changes in file together with their base.
func (a *Agent) unpackSource(ctx context.Context, at *attempt, w workspace, file string, most artifact.Limits) (artifact.Contents, error) {
	var base artifact.Digest
	had, err := withChanges(file, func(changes *sourcebase.Changes) (artifact.Contents, error) {
		base = changes.Base
		return a.unpackOnPrepared(ctx, w, changes, most)
	})
	if errors.Is(err, sourcebase.ErrWhole) {
		return unpackWhole(ctx, file, w.path(freshTree), most)
	}
	if err != nil {
		if !errors.Is(err, errNotPrepared) && ctx.Err() == nil {
			a.log.Warn("a prepared tree cannot be used, so the source is unpacked anew", "lease", at.offer.Lease, "err", err)
		}
		if err = errors.Join(removeAll(w.path(freshTree)), removeAll(w.path(changedTree))); err == nil {
			had, err = a.unpackOnKeptBase(ctx, at, w, file, most)
		}
	}
	if err == nil {
		a.preparations.want(wantedTree{base, had.Bytes + int64(had.Entries)*cache.BlockSize}, a.cfg.Slots)
	}
	return had, err
}

func withChanges(file string, use func(*sourcebase.Changes) (artifact.Contents, error)) (artifact.Contents, error) {
	f, err := os.Open(file)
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

var errNotPrepared = errors.New("no tree is prepared")

// changedTree is where the changes are unpacked before they join a prepared tree.
const changedTree = stagePart + "/changed"

// unpackOnPrepared gives the tree that unpackOnBase would. After an error that is tried, and has the last word.
func (a *Agent) unpackOnPrepared(ctx context.Context, w workspace, changes *sourcebase.Changes, most artifact.Limits) (had artifact.Contents, err error) {
	seal := a.caches.TakeTree(changes.Base, w.path(freshTree))
	if seal == nil {
		return had, errNotPrepared
	}
	// Unpack gives the present to a file without a time or of the future, and both parts must get the same.
	if now := time.Now(); changes.Time.Unix() <= 0 || changes.Time.After(now) {
		changes.Time = now.Add(-time.Second).Truncate(time.Second)
	}
	if had, err = seal.Claim(ctx, w.path(freshTree), changes.Header); err != nil {
		return had, err
	}
	var added artifact.Contents
	err = sourcebase.Pipe(changes.Alone, func(plain io.Reader) (err error) {
		added, err = artifact.Unpack(ctx, plain, w.path(changedTree), most)
		return err
	})
	if err != nil {
		return had, err
	}
	had.Bytes, had.Entries = had.Bytes+added.Bytes, had.Entries+added.Entries
	if most = most.WithDefaults(); had.Bytes > most.Bytes || had.Entries > most.Entries {
		return had, artifact.ErrLimit
	}
	return had, errors.Join(w.merge(changedTree, freshTree), os.RemoveAll(w.path(changedTree)))
}

func (a *Agent) unpackOnKeptBase(ctx context.Context, at *attempt, w workspace, file string, most artifact.Limits) (artifact.Contents, error) {
	renew, fetched := false, false
	unpack := func(changes *sourcebase.Changes) (had artifact.Contents, err error) {
		had, fetched, err = a.unpackOnBase(ctx, at, w, changes, most, renew)
		return had, err
	}
	had, err := withChanges(file, unpack)
	if err != nil && !fetched && ctx.Err() == nil {
		// A damaged base can fail in any way before its digest is known.
		a.log.Warn("a source cannot be unpacked on the kept base, so that is fetched anew", "lease", at.offer.Lease, "err", err)
		renew = true
		return withChanges(file, unpack)
	}
	return had, err
}

// unpackOnBase reports whether it has tried to fetch the base. After an error freshTree does not exist.
func (a *Agent) unpackOnBase(
	ctx context.Context, at *attempt, w workspace, changes *sourcebase.Changes, most artifact.Limits, renew bool,
) (had artifact.Contents, fetched bool, err error) {
	stage := filepath.Join(w.path(stagePart), "base")
	if err := os.Mkdir(stage, 0o700); err != nil {
		return had, false, err
	}
	base, err := a.caches.Open(ctx, baseKey(changes.Base), stage, renew, func(path string) error {
		fetched = true
		return a.retry(ctx, at, "waiting for its source", func() error { return a.download(ctx, at.offer.Lease, changes.Base, path) })
	})
	a.warn("evicted caches could not be removed", a.workspaceAt(stage).remove()) // they would count as the job's
	if err != nil {
		if later := (*retryableError)(nil); ctx.Err() != nil && !errors.As(err, &later) {
			err = &retryableError{err} // it has waited for another job's download
		}
		return had, fetched, fmt.Errorf("its base cannot be fetched: %w", err)
	}
	defer base.Close()
	err = sourcebase.Pipe(func(whole io.Writer) error {
		hash := sha256.New() // of the very bytes that are unpacked, since a running job may write to the file
		if err := changes.Assemble(io.TeeReader(base, hash), whole); err != nil {
			return err
		}
		if artifact.Digest(hash.Sum(nil)) != changes.Base {
			return errors.New("its base does not have the promised digest")
		}
		return nil
	}, func(whole io.Reader) (err error) {
		had, err = artifact.Unpack(ctx, whole, w.path(freshTree), most)
		return err
	})
	return had, fetched, err
}
