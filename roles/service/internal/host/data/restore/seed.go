// This file keeps the seed: the files of a stopped PostgreSQL with the data that previews begin with.
//
// It is a tar file that the service's own container writes and reads, because each environment may have other users.
// Each preview's database has a hard link to it, so it goes with the last of them.

package restore

import (
	"context"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/scratch"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/data/workspace"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/staging"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// seedLife is the age from which a seed is renewed.
const seedLife = 24 * time.Hour

// packScript prints the folders of its arguments as an archive. The load has left up to max_wal_size of WAL, but after
// a clean shutdown the server needs only the checkpoint that it has written last.
const packScript = `ls -t "$PGDATA"/pg_wal/???????????????????????? 2>/dev/null | tail -n +4 |
while read -r segment; do rm -f "$segment"; done
exec tar -cf - -C / "$@"`

// seedName differs for all that the files depend on.
func seedName(rev model.Revision) string {
	var script string
	if rev.Scrub != nil {
		script = rev.Scrub.SQL
	}
	return digestOf(rev.SeedOf, rev.Version, model.FilesDigest(rev.Files), script) + ".tar"
}

func (r *Restores) seeds(rev model.Revision) []string {
	found, _ := filepath.Glob(r.Folder.Neighbours().Seeds(seedName(rev))) // Without any, the seed is made anew.
	return found
}

// findSeed returns the newest seed for a revision, or "".
func (r *Restores) findSeed(rev model.Revision) (file string, age time.Duration) {
	if rev.SeedOf == "" {
		return "", 0
	}
	for _, name := range r.seeds(rev) {
		if info, err := os.Stat(name); err == nil && (file == "" || time.Since(info.ModTime()) < age) {
			file, age = name, time.Since(info.ModTime())
		}
	}
	return file, age
}

// saveSeed stores the files of a scratch server that has stopped, in place of the earlier seed.
func (r *Restores) saveSeed(ctx context.Context, s scratch.Server) error {
	if err := os.MkdirAll(r.Folder.Seeds(), 0o700); err != nil {
		return err
	}
	file, err := os.CreateTemp(r.Folder.Seeds(), "")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	argv := []string{"sh", "-c", packScript, "pack"}
	for _, name := range s.Rev.Service.VolumeNames() {
		argv = append(argv, path.Clean(s.Rev.Service.Volumes[name])[1:])
	}
	c := workspace.Command(s.Rev, argv, workspace.LoadLimit)
	c.Copy, c.Attached = io.Discard, &process.Attachment{
		Input: strings.NewReader(""), Bulk: true, Output: file, Errors: io.Discard,
	}
	if err := errors.Join(s.Runner.Run(ctx, s.Rev, c, new(output.Tail)), file.Sync()); err != nil {
		return err
	}
	own, earlier := r.Folder.Seeds(seedName(s.Rev)), r.seeds(s.Rev)
	if err := os.Rename(file.Name(), own); err != nil {
		return err
	}
	for _, name := range earlier {
		if name != own {
			err = errors.Join(err, os.Remove(name), os.Link(own, name))
		}
	}
	return err
}

// plantSeed makes a seed the download.
func (r *Restores) plantSeed(ctx context.Context, o wire.Rollout, p *Replacement, seed string) error {
	file, err := os.Open(seed)
	if err != nil {
		return err
	}
	defer file.Close()
	err = r.inScratch(ctx, o, func(ctx context.Context, s scratch.Server) error {
		return staging.WriteSynced(string(s.Folder), func() error {
			return s.Feed(ctx, s.Rev, []string{"tar", "-xpf", "-", "-C", "/"}, file)
		})
	})
	if err != nil {
		return err
	}
	if os.MkdirAll(r.Folder.Seeds(), 0o700) == nil {
		_ = os.Link(seed, r.Folder.Seeds(filepath.Base(seed))) // Without the link, the seed may go earlier.
	}
	p.Snapshot = p.choice.Snapshot
	p.Snapshot.Dump, p.filler, p.filled = false, scratch.FromFiles{}, false
	return nil
}
