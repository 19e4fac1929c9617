// This file restores the artifact store, possibly to another place. That is how a store is moved from a directory into a bucket.

package restore

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/machine"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const bucketAdvice = "create the bucket, or correct --cas; keys other than the backup's go into files/daemon/environment of the folder, " +
	"before the backup is taken"

const takeoverNote = "the restored fleet takes over the bucket of the artifact store, and its garbage collection deletes what was stored there " +
	"after the snapshot; for a rehearsal beside a fleet that will run again, copy the bucket, and name the copy with --cas"

// store restores the artifact store.
type store struct {
	fleet   *installer.Fleet
	source  *source
	outcome *Outcome
	url     string // url is the new address that the operator has chosen, if any.
	files   string // files is the folder into which read has downloaded the snapshot's store.
}

func (s *store) read(ctx context.Context) (err error) {
	if s.files, err = s.source.fetchStore(ctx, false); err != nil || s.files == "" || !s.hasBucket() {
		return err
	}
	// Upload the restored artifact store to its bucket before changing anything else. If the upload fails, the old fleet can then keep running.
	return s.fillBucket(ctx)
}

// moveStore changes the artifact store in the fleet folder, if the operator has asked for another one.
// If the store is a bucket, moveStore checks that it is usable.
func (s *store) moveStore(ctx context.Context) (notes []string, err error) {
	if s.hasBucket() && (s.url == "" || s.url == setup.StoreURL(s.fleet.Folder)) {
		notes = []string{takeoverNote}
	}
	if s.url == "" {
		return append(notes, s.bucketNotes(ctx)...), nil
	}
	if err := setup.MoveStore(s.fleet.Folder, s.url); err != nil {
		return nil, err
	}
	notes = append(notes, "the artifact store will be "+s.url)
	if s.hasBucket() {
		shared, err := setup.ShareBackupKeys(s.fleet.Folder, s.source.recovery)
		if err != nil {
			return nil, err
		}
		if shared {
			notes = append(notes, "the daemons get the backup's keys for that bucket, in files/daemon/environment")
		}
		if err := s.checkBucket(ctx); err != nil {
			return nil, err
		}
	}
	s.fleet.Folder, err = setup.OpenRestored(s.fleet.Folder.Dir)
	return notes, err
}

func (s *store) hasBucket() bool { return installer.DaemonsAccess(s.fleet.Folder).IsBucket() }

// bucketNotes returns a warning if the S3 bucket of the fleet being restored cannot be used from this
// machine. It skips the check if the daemons have no S3 keys, as when they use an IAM role.
func (s *store) bucketNotes(ctx context.Context) []string {
	if !s.hasBucket() || !installer.DaemonsAccess(s.fleet.Folder).HasKeys() {
		return nil
	}
	if err := s.bucketHealth(ctx); err != nil {
		const advice = "if it is lost, name a replica with --cas, or " + beginEmpty
		return []string{fmt.Sprintf("the artifact store's bucket cannot be used from here (%v); %s", err, advice)}
	}
	return nil
}

const beginEmpty = "begin an empty store after the restore: forgeyard cluster recover store"

func (s *store) bucketHealth(ctx context.Context) error {
	bucket, err := s.openBucket(ctx, installer.NonClaimingSite{})
	if err != nil {
		return err
	}
	defer bucket.Close()
	return bucket.Health(ctx)
}

// checkBucket checks the bucket of the restored fleet's artifact store. The bucket must belong to this
// cluster. It may instead be empty, if the backup includes the artifact store.
func (s *store) checkBucket(ctx context.Context) error {
	err := s.bucketHealth(ctx)
	switch empty := errors.Is(err, installer.ErrUnclaimed); {
	case empty && !s.source.snapshot.HasStore():
		return errRestore.Because("%s is empty, and the snapshot has no artifact store", s.url).
			Hinted("copy the old bucket's objects there first; if they are lost, leave out --cas, and " + beginEmpty)
	case err == nil || empty:
		err = installer.DaemonsAccess(s.fleet.Folder).Try(ctx)
	}
	if err != nil {
		return errRestore.Because("%s cannot be used: %s", s.url, installer.WithHint(err)).Hinted(bucketAdvice)
	}
	return nil
}

// checkLiveReleases returns an error if a file of a live release is in neither the backup nor the
// bucket. The restored fleet needs those files at once.
func (s *store) checkLiveReleases(ctx context.Context) (notes []string, err error) {
	const unchecked = "the bucket was not checked for the files of the live releases: "
	switch {
	case !s.hasBucket() || s.source.snapshot.HasStore():
		return nil, nil
	case s.url == "" && !installer.DaemonsAccess(s.fleet.Folder).HasKeys():
		return []string{unchecked + "files/daemon/environment has no keys for it"}, nil
	}
	checked, incomplete, err := s.incompleteReleases(ctx)
	switch {
	case err != nil:
		return []string{unchecked + err.Error()}, ctx.Err()
	case len(incomplete) > 0:
		return nil, errRestore.Because("the snapshot %s can be restored, but the bucket lacks files of these live releases: %.1000s",
			s.source.snapshot.ID, strings.Join(incomplete, ", ")).
			Hinted("ship them again, or bring the files back from a copy or an earlier version of the bucket")
	}
	return []string{fmt.Sprintf("the bucket has all files of the live releases (%d)", checked)}, nil
}

func (s *store) incompleteReleases(ctx context.Context) (checked int, incomplete []string, err error) {
	bucket, err := s.openBucket(ctx, installer.NonClaimingSite{})
	if err != nil {
		return 0, nil, err
	}
	defer bucket.Close()
	kept, err := artifact.KeptIn(bucket)
	if err != nil {
		return 0, nil, err
	}
	return s.source.snapshot.IncompleteReleases(ctx, kept)
}

func (s *store) openBucket(ctx context.Context, site artifact.Site) (artifact.Store, error) {
	address, options := installer.DaemonsAccess(s.fleet.Folder).Resolve()
	options.Site, options.Spool = site, s.source.dir
	return artifact.Open(ctx, address, s.source.recovery.Cluster, options)
}

// fillBucket uploads the backed-up artifact store to its bucket.
func (s *store) fillBucket(ctx context.Context) error {
	s.fleet.Note("copying the artifact store into its bucket")
	files, err := artifact.Open(ctx, (&url.URL{Scheme: "file", Path: s.files}).String(), s.source.recovery.Cluster, artifact.Options{})
	if err != nil {
		return err
	}
	defer files.Close()
	var damaged int
	bucket, err := s.openBucket(ctx, nil)
	if err == nil {
		defer bucket.Close()
		damaged, err = artifact.Copy(ctx, bucket, files)
	}
	if err == nil {
		err = storesite.CopyName(ctx, bucket, files)
	}
	if err != nil {
		return errRestore.Because("the artifact store was not copied into its bucket: %v", err).
			Hinted("make sure that the access keys may list, read, write and delete in the bucket, and repeat the command")
	}
	if damaged > 0 {
		s.outcome.Notes = append(s.outcome.Notes, fmt.Sprintf("files of the artifact store that were damaged before the backup, and are left out: %d", damaged))
	}
	return nil
}

// copyStore transfers the artifact store's files to the first daemon's machine. If that is the local machine, it avoids making a second copy.
func (s *store) copyStore(ctx context.Context) error {
	host, store := s.fleet.Folder.Hosts[0], s.fleet.Folder.Store()
	switch {
	case s.files == "", s.hasBucket():
		return nil
	case store == "":
		return errRestore.Because("the snapshot has an artifact store, but settings.ron names no directory for it").
			Hinted("set cas.url, and repeat the command")
	}
	proof, err := os.CreateTemp(s.source.dir, "proof-")
	if err != nil {
		return err
	}
	if err := proof.Close(); err != nil {
		return err
	}
	if out, err := s.fleet.Change(ctx, host, machine.Store, nil, store, s.files, proof.Name()); err != nil || !strings.Contains(out, "elsewhere") {
		return err
	}
	archive, packing := io.Pipe()
	packed := tasks.Async(func() error {
		defer packing.Close()
		return packStore(packing, s.files)
	})
	_, err = s.fleet.Change(ctx, host, machine.Store, archive, store)
	_ = archive.Close() // The error is ignored, because this Close never fails.
	if unpacked := <-packed; unpacked != nil && !errors.Is(unpacked, io.ErrClosedPipe) {
		return unpacked
	}
	return err
}

// packStore writes the artifact store in dir as a tar archive. The store's marker file comes last, so
// that store.sh can tell that the archive is complete.
func packStore(w io.Writer, dir string) error {
	last := dir + "-marker"
	if err := os.MkdirAll(last, 0o700); err != nil {
		return err
	}
	if err := os.Rename(filepath.Join(dir, "cluster"), filepath.Join(last, "cluster")); err != nil {
		return err
	}
	archive := tar.NewWriter(w)
	for _, part := range []string{dir, last} {
		if err := archive.AddFS(os.DirFS(part)); err != nil {
			return err
		}
	}
	return archive.Close()
}
