// The release of forgeyard ship: uploading what the fleet lacks, and creating the release.

package servicecmd

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
)

const (
	// comparedReleases is how many of the project's newest releases are searched for the files of a new one.
	comparedReleases = 20
	// smallUpload is a number of bytes that is sent sooner than more releases are searched.
	smallUpload = 256 << 10
)

// release returns the version's release, and creates it if it does not exist.
func (s *shipper) release(ctx context.Context, shipment *releasefiles.Shipment) (r release.Release, err error) {
	entries := releasefiles.Entries(shipment.Files)
	err = s.persist(ctx, func() (err error) {
		r, err = shell.Call2(ctx, s.App, (*client.Client).Release, s.project, s.version)
		return err
	})
	switch {
	case err == nil && slices.Equal(r.Files, entries):
		s.progress("release %s %s exists already", s.project, s.version)
		if shipment.Pulled != "" {
			s.progress("if the tag of %s has moved since, ship it with another --version", shipment.Pulled)
		}
		return r, nil
	case err == nil:
		return r, release.ErrExists.Because("release %s %s exists with other files", s.project, s.version).
			Hinted("a release never changes; choose a new --version, or leave the flag out")
	case !refusedAs(err, access.ErrNotFound):
		return r, err
	}
	if err := s.checkPermissions(ctx); err != nil {
		return r, err
	}
	if s.channel != "" {
		if err := s.persist(ctx, func() error { _, err := s.readChannel(ctx); return err }); err != nil {
			return r, err
		}
	}
	all := distinct(shipment.Files)
	var missing []releasefiles.File
	if err := s.persist(ctx, func() (err error) { missing, err = s.missingFiles(ctx, all); return err }); err != nil {
		return r, err
	}
	s.progress("release %s %s has %s; uploading %s", s.project, s.version, shell.BytesText(totalSize(all)), shell.BytesText(totalSize(missing)))
	r, err = s.uploadAndCreate(ctx, missing, entries, totalSize(all))
	if refusedAs(err, release.ErrFiles) && len(missing) < len(all) { // the store has lost a file, or its release was deleted meanwhile
		s.progress("uploading all files after: %v", err)
		r, err = s.uploadAndCreate(ctx, all, entries, totalSize(all))
	}
	return r, err
}

// distinct returns one file for each digest.
func distinct(files []releasefiles.File) []releasefiles.File {
	seen := map[artifact.Digest]bool{}
	return slices.DeleteFunc(slices.Clone(files), func(f releasefiles.File) bool {
		repeated := seen[f.Digest]
		seen[f.Digest] = true
		return repeated
	})
}

func totalSize(files []releasefiles.File) (size int64) {
	for _, f := range files {
		size += f.Size
	}
	return size
}

// missingFiles returns the files that none of the project's newest releases has.
func (s *shipper) missingFiles(ctx context.Context, files []releasefiles.File) ([]releasefiles.File, error) {
	files = slices.Clone(files)
	list, err := shell.Call2(ctx, s.App, (*client.Client).Releases, s.project, client.Page{Limit: comparedReleases})
	for _, listed := range list.Releases {
		earlier, err := shell.Call2(ctx, s.App, (*client.Client).Release, s.project, listed.Version)
		if err != nil && !refusedAs(err, access.ErrNotFound) {
			return nil, err
		}
		files = slices.DeleteFunc(files, func(f releasefiles.File) bool {
			return slices.ContainsFunc(earlier.Files, func(stored release.File) bool { return stored.Digest == f.Digest })
		})
		if totalSize(files) <= smallUpload {
			break
		}
	}
	return files, err
}

// uploadAndCreate uploads files, and creates the release of entries, which have size bytes.
func (s *shipper) uploadAndCreate(ctx context.Context, files []releasefiles.File, entries []release.File, size int64) (r release.Release, err error) {
	c, err := s.Client(ctx)
	if err != nil {
		return r, err
	}
	total, done := totalSize(files), int64(0)
	for _, f := range files {
		err := s.persist(ctx, func() error {
			meter := uploadMeter{app: s.app, before: done, total: total}
			defer meter.close()
			return f.Upload(ctx, c, meter.show)
		})
		if err != nil {
			return r, err
		}
		done += f.Size
	}
	err = s.persist(ctx, func() (err error) { // creating a release again with the same files succeeds
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second+access.StoreTime(size)) // the daemon reads old files again to renew them
		defer cancel()
		r, err = c.CreateRelease(ctx, release.CreateRequest{Project: s.project, Version: s.version, Files: entries})
		return err
	})
	return r, err
}

// uploadMeter shows the progress of one file among all in one line of a terminal.
type uploadMeter struct {
	*app
	before, total int64 // the bytes of the earlier files, and of all

	mu      sync.Mutex
	shownAt time.Time
	closed  bool
}

func (m *uploadMeter) show(sent int64) {
	const interval = 100 * time.Millisecond
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || m.IO.ErrWidth == 0 || m.Structured() || m.IO.Getenv("TERM") == "dumb" || time.Since(m.shownAt) < interval {
		return
	}
	m.shownAt, sent = time.Now(), m.before+sent
	_, _ = fmt.Fprintf(m.IO.Err, "\r%s of %s (%d%%)%s", shell.BytesText(sent), shell.BytesText(m.total), 100*sent/max(m.total, 1), shell.EraseBelow)
}

func (m *uploadMeter) close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	if !m.shownAt.IsZero() {
		_, _ = fmt.Fprint(m.IO.Err, "\r", shell.EraseBelow)
	}
}
