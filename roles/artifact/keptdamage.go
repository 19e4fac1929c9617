// This file remembers which blobs of the kept area are damaged.
//
// A build or a release does not send a layer that the store says it has. So a daemon that reads a damaged blob leaves a
// note in the store, and every daemon then reports that blob as missing until it is stored again.

package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"time"
)

// recheckTimeout limits how long Stat reads a blob with a note, to see whether a backup has replaced the blob.
const recheckTimeout = 10 * time.Second

// unreadable is the prefix of the note for a read that failed with EIO. A network file system also gives EIO for an
// intact blob.
const unreadable = "unreadable: "

const damagePrefix = "damaged-"

func damageNote(d Digest) string { return damagePrefix + d.Hex() }

// damageNoting is a kept area that remembers damage.
type damageNoting struct {
	Store
	notes Notes
}

func (k damageNoting) Get(ctx context.Context, d Digest) (io.ReadCloser, int64, error) {
	r, size, err := k.Store.Get(ctx, d)
	if err != nil {
		return nil, 0, err
	}
	return damageReporter{r, func(damage error) error {
		// The reader's own client may have noticed the damage first, and hung up.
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

// replaced reports whether the store now has another copy than the one that was read. A slow download can outlast a repair.
func (k damageNoting) replaced(ctx context.Context, read Blob) bool {
	now, err := k.Store.Stat(ctx, read.Digest)
	return err == nil && !now.Modified.Equal(read.Modified)
}

func (k damageNoting) Stat(ctx context.Context, d Digest) (Blob, error) {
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
	// An EIO must happen again to count. Otherwise a short outage would permanently hide an intact blob that is too
	// large for the recheck.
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
	if _, remote := k.Store.(*s3Store); err != nil || remote && b.Size < spoolAbove { // Stat can always recheck a small blob, and removes its note.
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
			// Only the damage is wrapped, since a retry would not help the reader.
			err = fmt.Errorf("%w (and the damage could not be noted: %v)", err, unreported)
		}
	}
	return n, err
}
