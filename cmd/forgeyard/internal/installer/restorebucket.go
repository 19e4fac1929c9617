// This file restores a fleet with a different artifact store. That is how a store is moved from a directory into a bucket.

package installer

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/artifact"
)

const bucketAdvice = "create the bucket, or correct --cas; keys other than the backup's go into files/daemon/environment of the folder, " +
	"before the backup is taken"

const takeoverNote = "the restored fleet takes over the bucket of the artifact store, and its garbage collection deletes what was stored there " +
	"after the snapshot; for a rehearsal beside a fleet that will run again, copy the bucket, and name the copy with --cas"

// moveStore changes the artifact store in the fleet folder, if the operator has asked for another one.
// If the store is a bucket, moveStore checks that it is usable.
func (r *Restore) moveStore(ctx context.Context) (notes []string, err error) {
	if r.hasBucket() && (r.opts.Store == "" || r.opts.Store == setup.StoreURL(r.in.Folder)) {
		notes = []string{takeoverNote}
	}
	if r.opts.Store == "" {
		return append(notes, r.bucketNotes(ctx)...), nil
	}
	if err := setup.MoveStore(r.in.Folder, r.opts.Store); err != nil {
		return nil, err
	}
	notes = append(notes, "the artifact store will be "+r.opts.Store)
	if r.hasBucket() {
		shared, err := setup.ShareBackupKeys(r.in.Folder, r.opts.Recovery)
		if err != nil {
			return nil, err
		}
		if shared {
			notes = append(notes, "the daemons get the backup's keys for that bucket, in files/daemon/environment")
		}
		if err := r.checkBucket(ctx); err != nil {
			return nil, err
		}
	}
	return notes, r.reopen(r.in.Folder.Dir)
}

func (r *Restore) hasBucket() bool { return daemonsAccess(r.in.Folder).isBucket() }

// bucketNotes returns a warning if the S3 bucket of the fleet being restored cannot be used from this
// machine. It skips the check if the daemons have no S3 keys, as when they use an IAM role.
func (r *Restore) bucketNotes(ctx context.Context) []string {
	if !r.hasBucket() || !daemonsAccess(r.in.Folder).hasKeys() {
		return nil
	}
	if err := r.bucketHealth(ctx); err != nil {
		const advice = "if it is lost, name a replica with --cas, or " + beginEmpty
		return []string{fmt.Sprintf("the artifact store's bucket cannot be used from here (%v); %s", err, advice)}
	}
	return nil
}

const beginEmpty = "begin an empty store after the restore: forgeyard cluster recover store"

func (r *Restore) bucketHealth(ctx context.Context) error {
	bucket, err := r.openBucket(ctx, nonClaimingSite{})
	if err != nil {
		return err
	}
	defer bucket.Close()
	return bucket.Health(ctx)
}

// checkBucket checks the bucket of the restored fleet's artifact store. The bucket must belong to this
// cluster. It may instead be empty, if the backup includes the artifact store.
func (r *Restore) checkBucket(ctx context.Context) error {
	err := r.bucketHealth(ctx)
	switch empty := errors.Is(err, errUnclaimed); {
	case empty && !r.snapshot.HasStore():
		return plan.ErrRestore.Because("%s is empty, and the snapshot has no artifact store", r.opts.Store).
			Hinted("copy the old bucket's objects there first; if they are lost, leave out --cas, and " + beginEmpty)
	case err == nil || empty:
		err = daemonsAccess(r.in.Folder).try(ctx)
	}
	if err != nil {
		return plan.ErrRestore.Because("%s cannot be used: %s", r.opts.Store, withHint(err)).Hinted(bucketAdvice)
	}
	return nil
}

// checkLiveReleases returns an error if a file of a live release is in neither the backup nor the
// bucket. The restored fleet needs those files at once.
func (r *Restore) checkLiveReleases(ctx context.Context) (notes []string, err error) {
	const unchecked = "the bucket was not checked for the files of the live releases: "
	switch {
	case !r.hasBucket() || r.snapshot.HasStore():
		return nil, nil
	case r.opts.Store == "" && !daemonsAccess(r.in.Folder).hasKeys():
		return []string{unchecked + "files/daemon/environment has no keys for it"}, nil
	}
	checked, incomplete, err := r.incompleteReleases(ctx)
	switch {
	case err != nil:
		return []string{unchecked + err.Error()}, ctx.Err()
	case len(incomplete) > 0:
		return nil, plan.ErrRestore.Because("the snapshot %s can be restored, but the bucket lacks files of these live releases: %.1000s",
			r.snapshot.ID, strings.Join(incomplete, ", ")).Hinted("ship them again, or bring the files back from a copy or an earlier version of the bucket")
	}
	return []string{fmt.Sprintf("the bucket has all files of the live releases (%d)", checked)}, nil
}

func (r *Restore) incompleteReleases(ctx context.Context) (checked int, incomplete []string, err error) {
	bucket, err := r.openBucket(ctx, nonClaimingSite{})
	if err != nil {
		return 0, nil, err
	}
	defer bucket.Close()
	kept, err := artifact.KeptIn(bucket)
	if err != nil {
		return 0, nil, err
	}
	return r.snapshot.IncompleteReleases(ctx, kept)
}

var errUnclaimed = errors.New("no cluster has used the artifact store")

// nonClaimingSite is an artifact.Site that never claims an empty store.
type nonClaimingSite struct{}

func (nonClaimingSite) MayClaim(context.Context) error  { return errUnclaimed }
func (nonClaimingSite) MayDelete(context.Context) error { return errors.ErrUnsupported }

func (r *Restore) openBucket(ctx context.Context, site artifact.Site) (artifact.Store, error) {
	address, options := daemonsAccess(r.in.Folder).resolve()
	options.Site, options.Spool = site, r.scratch.Name()
	return artifact.Open(ctx, address, r.opts.Recovery.Cluster, options)
}

// fillBucket uploads the backed-up artifact store from the given folder to its bucket.
func (r *Restore) fillBucket(ctx context.Context, from string) error {
	r.in.Note("copying the artifact store into its bucket")
	files, err := artifact.Open(ctx, (&url.URL{Scheme: "file", Path: from}).String(), r.opts.Recovery.Cluster, artifact.Options{})
	if err != nil {
		return err
	}
	defer files.Close()
	var damaged int
	bucket, err := r.openBucket(ctx, nil)
	if err == nil {
		defer bucket.Close()
		damaged, err = artifact.Copy(ctx, bucket, files)
	}
	if err == nil {
		err = storesite.CopyName(ctx, bucket, files)
	}
	if err != nil {
		return plan.ErrRestore.Because("the artifact store was not copied into its bucket: %v", err).
			Hinted("make sure that the access keys may list, read, write and delete in the bucket, and repeat the command")
	}
	if damaged > 0 {
		r.outcome.Notes = append(r.outcome.Notes, fmt.Sprintf("files of the artifact store that were damaged before the backup, and are left out: %d", damaged))
	}
	return nil
}
