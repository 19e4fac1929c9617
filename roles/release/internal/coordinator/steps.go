// This file implements the three steps that a promotion performs at each publisher. It also writes this coordinator's
// epoch into the channel pointer that the publisher stores, so that earlier coordinators can no longer update the pointer.

package coordinator

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// Timeouts of publisher calls.
const (
	callTimeout = 30 * time.Second
	// slowestRate is the assumed minimum upload speed, in bytes per second. It determines the extra timeout for a publisher that buffers a file.
	slowestRate = 256 << 10
)

// Files smaller than smallFile bytes are published concurrently, up to filesAtOnce at a time. That
// hides the latency of the artifact store and the publisher.
const (
	smallFile   = slowestRate
	filesAtOnce = 16
)

// resolve finds out whether an earlier write of the channel's pointer took effect. It reads the pointer, and writes it back
// with this coordinator's epoch. That makes any earlier write still in flight fail, so the value that was read is final.
func (a attempt) resolve(x *publication, publisher model.Publisher) (moved bool, err error) {
	if !x.inDoubt {
		return false, nil
	}
	found, revision, err := a.readPointer(publisher)
	if errors.Is(err, errForeign) {
		// Someone else owns the channel pointer at this publisher, and our coordinators never overwrite such a
		// pointer. So none of our earlier writes can still take effect.
		x.inDoubt = false
	}
	if err != nil {
		return false, err
	}
	ours := a.p.pointer
	found.Project, found.Channel = ours.Project, ours.Channel
	found.Cluster, found.Generation, found.Epoch = ours.Cluster, ours.Generation, ours.Epoch
	found.Writes++
	if err := a.swap(publisher, found, revision); err != nil {
		return false, err
	}
	x.inDoubt = false
	return found.Promotion == ours.Promotion, nil
}

// storeFiles stores the release's files and their checksums.
func (a attempt) storeFiles(_ *publication, publisher model.Publisher) (moved bool, err error) {
	put := func(ctx context.Context, f model.File, open model.Opener) error {
		if err := a.authorised(); err != nil {
			return err
		}
		return upload(ctx, callTimeout+time.Duration(f.Size/slowestRate)*time.Second, open, func(ctx context.Context, open model.Opener) error {
			return publisher.PutFile(ctx, a.p.pointer.Project, a.p.pointer.Version, f, open)
		})
	}
	// Transfer large files one at a time, because their timeout assumes that each gets the full bandwidth.
	var small, large []model.File
	for _, f := range a.p.pointer.Files {
		if f.Size < smallFile {
			small = append(small, f)
		} else {
			large = append(large, f)
		}
	}
	err = parallel.Each(a.calls, filesAtOnce, len(small), func(ctx context.Context, i int) error { return put(ctx, small[i], a.opener(small[i])) })
	if err != nil {
		return false, err
	}
	for _, f := range large {
		if err := put(a.calls, f, a.opener(f)); err != nil {
			return false, err
		}
	}
	f, sums := checksums(a.p.pointer.Files)
	if sums == nil {
		return false, nil
	}
	return false, put(a.calls, f, func(context.Context) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(sums)), nil })
}

// checksums returns the checksum file that is published with a release. Its content is nil if the release already has a file of that name.
func checksums(files []model.File) (_ model.File, sums []byte) {
	for _, f := range files {
		if f.Name == model.Checksums {
			return model.File{}, nil
		}
		sums = fmt.Appendf(sums, "%s  %s\n", hex.EncodeToString(f.Digest.Bytes()), f.Name)
	}
	return model.File{Name: model.Checksums, Size: int64(len(sums)), Digest: artifactmodel.DigestOf(sums), Mode: model.Regular}, sums
}

func (c *Coordinator) opener(f model.File) model.Opener {
	return func(ctx context.Context) (io.ReadCloser, error) {
		if c.cfg.Files == nil {
			return nil, model.Refusef("the coordinator's daemon has no artifact store: set cas.url")
		}
		body, _, err := c.cfg.Files.Get(ctx, f.Digest)
		if errors.Is(err, artifact.ErrMissing) {
			return nil, model.Refusef("file %s: %w", f.Name, err)
		}
		return body, err
	}
}

// movePointer updates the channel's pointer at the publisher, so that it refers to this promotion.
func (a attempt) movePointer(x *publication, publisher model.Publisher) (moved bool, err error) {
	found, revision, err := a.readPointer(publisher)
	if err != nil {
		return false, err
	}
	next := a.p.pointer
	next.Writes = found.Writes + 1
	err = a.swap(publisher, next, revision)
	x.inDoubt = err != nil && !errors.Is(err, model.ErrRefused)
	return err == nil, err
}

func (a attempt) swap(publisher model.Publisher, p model.Pointer, old model.Revision) error {
	if err := a.authorised(); err != nil {
		return err
	}
	return do(a.calls, callTimeout, func(ctx context.Context) error { return publisher.SwapPointer(ctx, p, old) })
}

// errForeign means that a publisher already holds a channel pointer that this promotion is not allowed to overwrite.
var errForeign = errors.New("this promotion may not replace the channel's pointer")

// readPointer reads from the publisher which release the channel points to. It returns an error if this coordinator may not overwrite that pointer.
func (a attempt) readPointer(publisher model.Publisher) (model.Pointer, model.Revision, error) {
	type answer struct {
		pointer  model.Pointer
		revision model.Revision
	}
	ours := a.p.pointer
	got, err := call(a.calls, callTimeout, func(ctx context.Context) (got answer, err error) {
		got.pointer, got.revision, err = publisher.ReadPointer(ctx, ours.Project, ours.Channel)
		return got, err
	})
	found := got.pointer
	if err != nil || got.revision == "" {
		return found, "", err
	}
	// Do not overwrite a channel pointer that was written in a later generation or epoch. Usually a newer coordinator has
	// replaced this one. In that case the error below is never stored, because the database rejects this coordinator's writes.
	if found.Cluster == ours.Cluster && cmp.Or(cmp.Compare(found.Generation, ours.Generation), cmp.Compare(found.Epoch, ours.Epoch)) > 0 {
		return found, "", model.Refusef("%w: it was written in generation %d, epoch %d, after this coordinator's generation %d, epoch %d",
			errForeign, found.Generation, found.Epoch, ours.Generation, ours.Epoch)
	}
	if found.Promotion == "" || found.Promotion == ours.Promotion || found.Promotion == a.p.overwrite {
		return found, got.revision, nil
	}
	known, err := a.recorded(a.ctx, a.guard, found, ours)
	if err == nil && !known {
		err = model.Refusef("%w: it names version %.128s by promotion %.64s, which this database does not have; PostgreSQL lost commits, "+
			"or another cluster publishes here. To replace it, promote with --overwrite-pointer %.64s",
			errForeign, found.Version, found.Promotion, found.Promotion)
	}
	return found, got.revision, err
}
