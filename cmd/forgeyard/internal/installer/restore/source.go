// This file reads the snapshot from the backup repository.

package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
)

// source reads snapshots into the scratch folder.
type source struct {
	snapshots     Snapshots
	recovery      setup.Recovery
	otherPassword string
	dir           string
	note          envops.Note

	snapshot fleetbackup.Snapshot // snapshot is the result of fetch.
}

func (src *source) fetch(ctx context.Context, id string) (err error) {
	src.note("reading the snapshot from %s", src.recovery.Address)
	src.snapshot, err = src.snapshots.Fetch(ctx, src.recovery, id, src.dir)
	if errors.Is(err, fleetbackup.ErrPassword) && src.otherPassword != "" {
		src.recovery = src.recovery.WithPassword(src.otherPassword)
		src.snapshot, err = src.snapshots.Fetch(ctx, src.recovery, id, src.dir)
	}
	return src.explain(ctx, err)
}

func (src *source) fetchStore(ctx context.Context, rehash bool) (string, error) {
	if src.snapshot.HasStore() {
		src.note("reading the artifact store")
	}
	dir, err := src.snapshots.FetchStore(ctx, src.snapshot, rehash)
	return dir, src.explain(ctx, err)
}

// explain adds advice to an error from reading the snapshot.
func (src *source) explain(ctx context.Context, err error) error {
	switch {
	case err == nil, ctx.Err() != nil:
		return ctx.Err()
	case errors.Is(err, fleetbackup.ErrForked):
		return errRestore.Because("%v", err).
			Hinted("choose one with --snapshot ID; if the real fleet still runs, mark its snapshots as the valid ones: forgeyard fleet backup --accept")
	case src.snapshot.Others != "":
		return errRestore.Because("%v", err).Hinted("fix the cause, or name one of these with --snapshot: %s", src.snapshot.Others)
	}
	return errRestore.Because("%v", err).Hinted("fix the cause; --secrets FILE gives new keys for the bucket, and --repository its new address")
}

// trustedBySnapshot returns the ca.crt from the fleet backup with the given id, or nil if that backup is
// unreadable. That is not an error, because the operator may be restoring an older backup for exactly this reason.
func (src *source) trustedBySnapshot(ctx context.Context, id string) []byte {
	dir, err := os.MkdirTemp(src.dir, "newest-")
	if err != nil {
		return nil
	}
	defer os.RemoveAll(dir)
	s, err := src.snapshots.Fetch(ctx, src.recovery, id, dir)
	if err != nil {
		return nil
	}
	folder, err := src.recovery.Unpack(s, filepath.Join(dir, "fleet"))
	if err != nil {
		return nil
	}
	return trustedBy(folder.Dir)
}

// later returns the newest snapshot that the old fleet has taken after the one that p restores, or nil.
func (src *source) later(ctx context.Context, p setup.Progress) (*model.FleetSnapshot, error) {
	return src.snapshots.Later(ctx, src.recovery, p, src.dir)
}

func taken(s model.FleetSnapshot) string {
	return fmt.Sprintf("%s of %s UTC", s.ID, s.Time.UTC().Format(time.DateTime))
}
