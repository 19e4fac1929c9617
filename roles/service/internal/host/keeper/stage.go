// Staging: a revision's folder appears whole and synced, or not at all.

package keeper

import (
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// spareDisk is what staging leaves free, in bytes, for the keeper's state and for the services.
const spareDisk = 64 << 20

var revisionID = regexp.MustCompile(`^[0-9a-f]{64}$`)

func (e *environment) stageJob(rev model.Revision) func(context.Context) result {
	base := e.Base
	return func(ctx context.Context) result {
		s := stager{environment: e, rev: rev, dir: e.folder.revision(rev.ID), scratch: filepath.Join(e.folder.staging(), rev.ID)}
		if base != nil {
			s.prior = base.Revision
		}
		return result{err: s.stage(ctx)}
	}
}

// stager runs outside of the loop, and uses only the environment's fixed fields.
type stager struct {
	*environment
	rev     model.Revision
	prior   model.Revision // whose files need no download
	dir     string
	scratch string
}

func (s stager) stage(ctx context.Context) (err error) {
	if !revisionID.MatchString(s.rev.ID) {
		return fmt.Errorf("%q is not the id of a revision", s.rev.ID)
	}
	for _, f := range s.rev.Files {
		if !filepath.IsLocal(f.Name) {
			return fmt.Errorf("the release's file %q would lie outside of its folder", f.Name)
		}
	}
	if _, err := s.readSecrets(s.rev.Service.Secrets); err != nil {
		return err
	}
	unlock, err := s.locks.lock(ctx, s.rev.ID)
	if err != nil {
		return err
	}
	defer unlock()
	defer func() {
		if ctx.Err() == nil { // else the next keeper resumes the downloads, or pruning removes them
			err = errors.Join(err, os.RemoveAll(s.scratch))
		}
	}()

	// A folder that exists may be in use, so only its damaged files are replaced.
	found := hashFiles(ctx, s.dir, s.rev.Files)
	var missing []model.File
	for i, f := range s.rev.Files {
		if found[i] != f {
			missing = append(missing, f)
		}
	}
	_, absent := os.Stat(s.dir)
	if absent == nil && len(missing) == 0 {
		return nil
	}
	if err := errors.Join(s.folder.create(), os.MkdirAll(s.scratch, 0o700)); err != nil {
		return err
	}
	if err := s.downloadAll(ctx, missing); err != nil {
		return err
	}
	if absent == nil {
		return s.place(s.dir, missing)
	}
	tree := filepath.Join(s.scratch, "tree")
	if err := s.unpack(ctx, tree); err != nil {
		return err
	}
	if err := s.place(tree, missing); err != nil {
		return err
	}
	if err := publish(ctx, tree); err != nil {
		return err
	}
	return atomicfile.Rename(tree, s.dir)
}

// room returns how many bytes may still be written, and fails if that is less than needed.
func (s stager) room(needed int64) (int64, error) {
	free, err := s.Machine.DiskFree(s.scratch)
	if err == nil && free-spareDisk <= needed {
		err = fmt.Errorf("the disk of %s is too full: %d MiB are free, and the release needs %d MiB with the reserve",
			s.Dir, free>>20, (needed+spareDisk)>>20+1)
	}
	return free - spareDisk, err
}

func (s stager) unpack(ctx context.Context, tree string) error {
	if err := os.RemoveAll(tree); err != nil {
		return err
	}
	name := s.rev.Service.Unpack
	if name == "" {
		return os.Mkdir(tree, 0o755)
	}
	i := slices.IndexFunc(s.rev.Files, func(f model.File) bool { return f.Name == name })
	if i < 0 {
		return fmt.Errorf("unpack: the release has no file %s", name)
	}
	room, err := s.room(0)
	if err != nil {
		return err
	}
	err = unpackFile(ctx, s.downloaded(s.rev.Files[i]), name, tree, artifact.Limits{Bytes: room, File: room, Entries: 1_000_000})
	if errors.Is(err, artifact.ErrLimit) {
		return fmt.Errorf("unpack %s: the disk has room for %d MiB: %w", name, room>>20, err)
	} else if err != nil {
		return fmt.Errorf("unpack %s: %w", name, err)
	}
	return nil
}

func unpackFile(ctx context.Context, file, name, tree string, limits artifact.Limits) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	var r io.Reader = f
	switch {
	case strings.HasSuffix(name, ".gz") || strings.HasSuffix(name, ".tgz"):
		if r, err = gzip.NewReader(f); err != nil {
			return err
		}
	case strings.HasSuffix(name, ".zst"):
		z, err := zstd.NewReader(f, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(128<<20)) // as `zstd -d`
		if err != nil {
			return err
		}
		defer z.Close()
		r = z
	}
	_, err = artifact.Unpack(ctx, r, tree, limits)
	return err
}

// place moves downloaded files into a tree. They replace files of the archive, whose links cannot leave the tree.
func (s stager) place(tree string, files []model.File) error {
	for _, f := range files {
		to, mode := filepath.Join(tree, f.Name), fs.FileMode(0o644)
		if f.Executable {
			mode = 0o755
		}
		if err := errors.Join(os.Chmod(s.downloaded(f), mode), os.MkdirAll(filepath.Dir(to), 0o755), os.Rename(s.downloaded(f), to)); err != nil {
			return fmt.Errorf("the release's file %s: %w", f.Name, err)
		}
	}
	return nil
}

// publish syncs a tree and lets everybody read it, because the service may run as another user than the keeper.
func publish(ctx context.Context, tree string) error {
	return filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		if err = errors.Join(err, ctx.Err()); err != nil || entry.Type() == fs.ModeSymlink {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err != nil {
			return err
		}
		mode := info.Mode().Perm() | 0o444
		if mode&0o100 != 0 {
			mode |= 0o111
		}
		return errors.Join(f.Chmod(mode), f.Sync())
	})
}

func (e *environment) verify(ctx context.Context, rev model.Revision) result {
	found := hashFiles(ctx, e.folder.revision(rev.ID), rev.Files)
	for i, f := range rev.Files {
		if found[i] != f {
			return result{err: fmt.Errorf("the file %s has changed since it was staged; a service writes to $FORGEYARD_DATA", f.Name)}
		}
	}
	return result{files: model.FilesDigest(found)}
}

// hashFiles describes the files as they are on disk. One that cannot be read has only its name.
func hashFiles(ctx context.Context, dir string, files []model.File) []model.File {
	found := slices.Clone(files)
	for i, f := range files {
		found[i] = model.File{}
		if ctx.Err() == nil {
			found[i], _ = hashFile(filepath.Join(dir, f.Name))
		}
		found[i].Name = f.Name
	}
	return found
}

func hashFile(path string) (model.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe in its place must not block
	if err != nil {
		return model.File{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return model.File{}, errors.Join(err, fs.ErrInvalid)
	}
	sum := sha256.New()
	size, err := io.Copy(sum, f)
	if err != nil {
		return model.File{}, err
	}
	return model.File{Size: size, Digest: fmt.Sprintf("sha256:%x", sum.Sum(nil)), Executable: info.Mode()&0o100 != 0}, nil
}
