// Restoring a fleet with another artifact store, which is how a directory moves into a bucket.

package installer

import (
	"cmp"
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

// moveStore makes the folder name the store that the operator has asked for, and checks that a bucket can be used.
func (r *Restore) moveStore(ctx context.Context) (notes []string, err error) {
	if r.opts.Store == "" {
		return r.bucketNotes(ctx), nil
	}
	if err := setup.MoveStore(r.in.Folder, r.opts.Store); err != nil {
		return nil, err
	}
	notes = []string{"the artifact store will be " + r.opts.Store}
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

func (r *Restore) hasBucket() bool { return strings.HasPrefix(setup.StoreURL(r.in.Folder), "s3:") }

// bucketNotes says when the bucket of the snapshot's fleet is gone. A bucket that the daemons reach by their machines' role
// cannot be checked from here.
func (r *Restore) bucketNotes(ctx context.Context) []string {
	if !r.hasBucket() || setup.DaemonVariables(r.in.Folder)["AWS_ACCESS_KEY_ID"] == "" {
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
	bucket, err := r.openBucket(ctx, onlooker{})
	if err != nil {
		return err
	}
	defer bucket.Close()
	return bucket.Health(ctx)
}

// checkBucket accepts a bucket of this cluster, and an empty one if the snapshot has the files for it.
func (r *Restore) checkBucket(ctx context.Context) error {
	err := r.bucketHealth(ctx)
	switch empty := errors.Is(err, errUnclaimed); {
	case empty && !r.snapshot.HasStore():
		return plan.ErrRestore.Because("%s is empty, and the snapshot has no artifact store", r.opts.Store).
			Hinted("copy the old bucket's objects there first; if they are lost, leave out --cas, and " + beginEmpty)
	case err != nil && !empty:
		return plan.ErrRestore.Because("%s cannot be used: %v", r.opts.Store, err).Hinted(bucketAdvice)
	}
	return nil
}

var errUnclaimed = errors.New("no cluster has used the store")

// onlooker is an artifact.Site that leaves an empty store empty.
type onlooker struct{}

func (onlooker) MayClaim(context.Context) error  { return errUnclaimed }
func (onlooker) MayDelete(context.Context) error { return errors.ErrUnsupported }

// openBucket uses the daemons' keys and region, so that it fails where the daemons would.
func (r *Restore) openBucket(ctx context.Context, site artifact.Site) (artifact.Store, error) {
	env, options := setup.DaemonVariables(r.in.Folder), artifact.Options{Site: site, Spool: r.scratch.Name()}
	if env["AWS_ACCESS_KEY_ID"] != "" {
		keys := artifact.Credentials{AccessKey: env["AWS_ACCESS_KEY_ID"], SecretKey: env["AWS_SECRET_ACCESS_KEY"], SessionToken: env["AWS_SESSION_TOKEN"]}
		options.Credentials = func() (artifact.Credentials, error) { return keys, nil }
	}
	address, err := url.Parse(setup.StoreURL(r.in.Folder))
	if err != nil {
		return nil, err
	}
	if query, region := address.Query(), cmp.Or(env["AWS_REGION"], env["AWS_DEFAULT_REGION"]); region != "" && !query.Has("region") {
		query.Set("region", region)
		address.RawQuery = query.Encode()
	}
	return artifact.Open(ctx, address.String(), r.opts.Recovery.Cluster, options)
}

// fillBucket uploads the snapshot's store from a folder.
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
			Hinted("make sure that the keys may list, read, write and delete there, and repeat the command")
	}
	if damaged > 0 {
		r.outcome.Notes = append(r.outcome.Notes, fmt.Sprintf("files of the artifact store that were damaged before the backup, and are left out: %d", damaged))
	}
	return nil
}
