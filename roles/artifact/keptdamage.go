// Remembering which blobs of the kept area are damaged.
//
// A build or a release does not send a layer that the store says it has. So a daemon that reads a damaged blob leaves a
// note in the store, and every daemon then reports that blob as missing until it is stored again.

package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// recheckTimeout limits how long Stat reads a blob with a note, to see whether a backup has replaced the blob.
const recheckTimeout = 10 * time.Second

func damageNote(d Digest) string { return "damaged-" + d.Hex() }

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
		return k.notes.WriteNote(ctx, damageNote(d), []byte(damage.Error()+"\n"))
	}}, size, nil
}

func (k damageNoting) Stat(ctx context.Context, d Digest) (Blob, error) {
	b, err := k.Store.Stat(ctx, d)
	if err != nil {
		return b, err
	}
	if note, err := k.notes.ReadNote(ctx, damageNote(d)); note == nil || err != nil {
		return b, err
	}
	rechecking, cancel := context.WithTimeout(ctx, recheckTimeout)
	defer cancel()
	if readThrough(rechecking, k.Store, d) != nil {
		return Blob{}, ErrMissing.Because("the artifact store has only a damaged copy of blob %s", d).Hinted("build or upload the same files again")
	}
	return b, k.notes.RemoveNote(ctx, damageNote(d))
}

func (k damageNoting) Put(ctx context.Context, r io.Reader, want Want) (Blob, error) {
	b, err := k.Store.Put(ctx, r, want)
	if err != nil {
		return b, err
	}
	if note, err := k.notes.ReadNote(ctx, damageNote(b.Digest)); note == nil || err != nil {
		return b, err
	}
	return b, k.notes.RemoveNote(ctx, damageNote(b.Digest))
}

// damageReporter calls report when a read finds damage.
type damageReporter struct {
	io.ReadCloser
	report func(damage error) error
}

func (r damageReporter) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	if errors.Is(err, ErrCorrupt) {
		if unreported := r.report(err); unreported != nil {
			// Only the damage is wrapped, since a retry would not help the reader.
			err = fmt.Errorf("%w (and the damage could not be noted: %v)", err, unreported)
		}
	}
	return n, err
}
