// This file assembles a complete source archive from a base archive and a set of changes, for agents that cannot do that
// themselves. An offer contains its source's digest, so the offer is delayed until the assembly has finished.

package gateway

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const (
	assemblySlots   = 2
	assemblyBackoff = time.Second // the backoff after a transient failure
)

// assemblies tracks the source archives that this daemon is building from a base and an archive of
// changes. Its maps are keyed by the digest of the archive of changes.
type assemblies struct {
	workers tasks.Children
	mu      sync.Mutex
	running map[string]bool
	// lost holds the missing or damaged blob of each source archive that could not be assembled. The next
	// job offer for that archive consumes the entry, so that the job fails with the reason.
	lost map[string]artifact.Digest
}

// assembled reports whether the complete source archive for the job offer o is ready. If not, it starts
// building the archive from its base and changes. If one of those blobs is lost, it deliberately points
// o.Source at the lost blob. The agent's download then fails, so that the job fails with the true cause.
func (s *Sessions) assembled(ctx context.Context, o *wire.Offer) bool {
	transfers, ok := s.cfg.Transfers.(*Transfers)
	if !ok {
		return true
	}
	a, source := &s.assemblies, o.Source
	a.mu.Lock()
	defer a.mu.Unlock()
	if blob, lost := a.lost[source]; lost {
		delete(a.lost, source)
		o.Source = blob.String()
		return true
	}
	if a.running == nil {
		a.running, a.lost = map[string]bool{}, map[string]artifact.Digest{}
	}
	if a.running[source] || len(a.running) == assemblySlots {
		return false
	}
	a.running[source] = true
	a.workers.Go(func() {
		var lost artifact.Digest
		err := actors.EntryOf(ctx).Protect(func() (err error) {
			lost, err = transfers.assemble(ctx, source)
			return err
		})
		if err != nil && ctx.Err() == nil {
			actors.EntryOf(ctx).Failed(err)
			s.log.Warn("the full source archive could not be assembled for an agent with an older Forgeyard", "source", source, "err", err)
			_ = backoff.Sleep(ctx, assemblyBackoff)
		}
		a.mu.Lock()
		defer a.mu.Unlock()
		delete(a.running, source)
		if !lost.IsZero() {
			a.lost[source] = lost
		}
		s.Wake()
	})
	return false
}

// assemble builds a complete source archive by applying a set of changes to a base archive. It stores and records
// the result. If one of the two inputs is permanently lost, it returns that input's digest along with the error.
func (t *Transfers) assemble(ctx context.Context, source string) (lost artifact.Digest, err error) {
	digest, err := artifact.ParseDigest(source)
	if err != nil {
		return lost, err
	}
	whole, base, err := t.putWhole(ctx, digest)
	if err != nil {
		for _, blob := range []artifact.Digest{digest, base} {
			if !blob.IsZero() && !artifact.Retryable(err) && t.isLost(ctx, blob) {
				return blob, err
			}
		}
		return lost, err
	}
	return lost, t.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		b.Queue(`UPDATE forge.source_changes SET whole = $2 WHERE digest = $1 AND whole IS NULL`, digest.Bytes(), whole.Digest.Bytes())
	})
}

func (t *Transfers) putWhole(ctx context.Context, digest artifact.Digest) (whole artifact.Blob, base artifact.Digest, err error) {
	stored, _, err := t.cfg.Blobs.Get(ctx, digest)
	if err != nil {
		return whole, base, err
	}
	defer stored.Close()
	changes, err := sourcebase.Open(stored)
	if err != nil {
		return whole, base, err
	}
	defer changes.Close()
	files, _, err := t.cfg.Blobs.Get(ctx, changes.Base)
	if err != nil {
		return whole, changes.Base, err
	}
	defer files.Close()
	err = sourcebase.Pipe(func(w io.Writer) error {
		z, err := sourcebase.Compress(w)
		if err != nil {
			return err
		}
		if err := changes.Assemble(files, z); err != nil {
			return err
		}
		return z.Close()
	}, func(r io.Reader) (err error) {
		whole, err = t.cfg.Blobs.Put(ctx, r, artifact.Want{Limit: MaxStored})
		return err
	})
	return whole, changes.Base, err
}

// isLost reports whether a blob is missing or corrupt. It reads the raw blob to the end, where the digest is
// verified. A decompressor would fail on corrupt data earlier, with an error that does not identify the cause.
func (t *Transfers) isLost(ctx context.Context, digest artifact.Digest) bool {
	r, _, err := t.cfg.Blobs.Get(ctx, digest)
	if err == nil {
		defer r.Close()
		_, err = io.Copy(io.Discard, r)
	}
	return errors.Is(err, artifact.ErrMissing) || errors.Is(err, artifact.ErrCorrupt)
}
