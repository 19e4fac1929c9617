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

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
)

// unpackSource unpacks a whole source, or the changes in file together with their base.
func (a *Agent) unpackSource(ctx context.Context, at *attempt, w workspace, file, dest string, most artifact.Limits) (artifact.Contents, error) {
	had, fetched, err := a.unpackOnBase(ctx, at, w, file, dest, most, false)
	switch {
	case errors.Is(err, sourcebase.ErrWhole):
		return unpackWhole(ctx, file, dest, most)
	case err != nil && !fetched && ctx.Err() == nil:
		// A damaged base can fail in any way before its digest is known.
		a.log.Warn("a source cannot be unpacked on the kept base, so that is fetched anew", "lease", at.offer.Lease, "err", err)
		had, _, err = a.unpackOnBase(ctx, at, w, file, dest, most, true)
	}
	return had, err
}

// unpackOnBase reports whether it has tried to fetch the base. After an error dest does not exist.
func (a *Agent) unpackOnBase(ctx context.Context, at *attempt, w workspace, file, dest string, most artifact.Limits, renew bool) (had artifact.Contents, fetched bool, err error) {
	f, err := os.Open(file)
	if err != nil {
		return had, false, err
	}
	defer f.Close()
	changes, err := sourcebase.Open(f)
	if err != nil {
		return had, false, err
	}
	defer changes.Close()
	stage := filepath.Join(w.path(stagePart), "base")
	if err := os.Mkdir(stage, 0o700); err != nil {
		return had, false, err
	}
	base, err := a.caches.Open(ctx, fmt.Sprintf("%x", changes.Base[:16]), stage, renew, func(path string) error {
		fetched = true
		return a.retry(ctx, at, "waiting for its source", func() error { return a.download(ctx, at.offer.Lease, changes.Base, path) })
	})
	a.warn("evicted caches could not be removed", removeAll(stage)) // they would count as the job's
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
		had, err = artifact.Unpack(ctx, whole, dest, most)
		return err
	})
	return had, fetched, err
}
