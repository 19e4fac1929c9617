// This file remembers which release and deployment blobs are damaged.
//
// A build or a release does not upload a layer that the store claims to have, so a damaged blob would never be repaired. A daemon that reads one
// therefore leaves a note in the store, and every daemon then reports that blob as missing until it is stored again.

package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// recheckTimeout is the timeout for verifying a blob that is marked as damaged. Stat rereads such a blob, in case it has been restored from a backup.
const recheckTimeout = 10 * time.Second

// unreadable marks a damage record for a blob that could not be read because of EIO. Such a blob may
// be intact, because a network file system can return EIO temporarily.
const unreadable = "unreadable: "

const damagePrefix = "damaged-"

func damageNote(d model.Digest) string { return damagePrefix + d.Hex() }

// damageNoting wraps the store of release and deployment blobs, and records which of them were found to be damaged.
type damageNoting struct {
	Store
	notes Notes
}

func (k damageNoting) Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error) {
	r, size, err := k.Store.Get(ctx, d)
	if err != nil {
		return nil, 0, err
	}
	return damageReporter{r, func(damage error) error {
		// Record that the blob is corrupt even if ctx is cancelled. The client may have detected the corruption first, and disconnected.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), recheckTimeout)
		defer cancel()
		if v, ok := r.(*verifier); ok && k.replaced(ctx, v.stored) {
			return nil
		}
		note := damage.Error() + "\n"
		if !errors.Is(damage, ErrCorrupt) {
			note = unreadable + note
		}
		return k.notes.WriteNote(ctx, damageNote(d), []byte(note))
	}}, size, nil
}

// replaced reports whether the blob has been rewritten since it was opened for reading. A corrupt blob
// may be repaired while a slow download of the old copy is still running.
func (k damageNoting) replaced(ctx context.Context, read Blob) bool {
	now, err := k.Store.Stat(ctx, read.Digest)
	return err == nil && !now.Modified.Equal(read.Modified)
}

func (k damageNoting) Stat(ctx context.Context, d model.Digest) (Blob, error) {
	b, err := k.Store.Stat(ctx, d)
	if err != nil {
		return b, err
	}
	note, err := k.notes.ReadNote(ctx, damageNote(d))
	if note == nil || err != nil {
		return b, err
	}
	rechecking, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	err = readThrough(rechecking, k.Store, d)
	// If the blob was marked as damaged only because of an I/O error (EIO), treat a recheck that times out as a success.
	// Otherwise a short outage could leave an intact blob marked forever, because it is too large to reread in time.
	timedOut := rechecking.Err() != nil && ctx.Err() == nil && !isDamage(err)
	if timedOut && bytes.HasPrefix(note, []byte(unreadable)) {
		err = nil
	}
	if err != nil {
		return Blob{}, ErrMissing.Because("the artifact store has only a damaged copy of blob %s", d).Hinted("build or upload the same files again")
	}
	return b, k.notes.RemoveNote(ctx, damageNote(d))
}

func (k damageNoting) Put(ctx context.Context, r io.Reader, want Want) (Blob, error) {
	b, err := k.Store.Put(ctx, r, want)
	// For a small blob in S3, leave any record that marks it as damaged. Stat always has time to reread a small blob, and will clear the record.
	if _, remote := k.Store.(*s3Store); err != nil || remote && b.Size < spoolAbove {
		return b, err
	}
	if note, err := k.notes.ReadNote(ctx, damageNote(b.Digest)); note == nil || err != nil {
		return b, err
	}
	return b, k.notes.RemoveNote(ctx, damageNote(b.Digest))
}

func isDamage(err error) bool { return errors.Is(err, ErrCorrupt) || errors.Is(err, syscall.EIO) }

// damageReporter calls report when a read finds damage.
type damageReporter struct {
	io.ReadCloser
	report func(damage error) error
}

func (r damageReporter) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if isDamage(err) {
		if unreported := r.report(err); unreported != nil {
			// Wrap only the corruption error with %w, so that the combined error is not retryable. Reading the blob again would not help.
			err = fmt.Errorf("%w (and the damage could not be recorded: %v)", err, unreported)
		}
	}
	return n, err
}
