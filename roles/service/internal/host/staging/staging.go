// Package staging downloads and unpacks a revision's files on a host. The revision's folder appears atomically, after all files are synced to disk.
package staging

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
	"golang.org/x/sys/unix"
)

// spareDisk is how many bytes of disk space must stay free when a revision's files are staged. It is
// reserved for the keeper's state and the services.
const spareDisk = 64 << 20

// badRelease is a staging error that would occur on every host.
type badRelease struct{ error }

// BadRelease marks an error as caused by the application's release, so that it is not retried.
func BadRelease(err error) error { return badRelease{err} }

// IsBadRelease reports whether an error from Stage would occur on every host.
func IsBadRelease(err error) bool { return errors.As(err, new(badRelease)) }

// Job is the work of preparing one revision's files on a host. No other Job may use the same folder at the same time.
type Job struct {
	Environment string
	Revision    model.Revision
	Prior       model.Revision // an earlier revision, whose files are reused instead of downloaded
	// WasLive is true if the revision was live before. It must then be allowed to start, even if it fails the checks for a new rollout.
	WasLive   bool
	Revisions string // an existing folder with one subfolder for each revision, named by its id
	Scratch   string // a working folder on the same file system as Revisions
	Images    *Images
	Link      *uplink.Link
	DiskFree  func(dir string) (int64, error)
	Logger    *slog.Logger
}

func (s Job) dir() string { return filepath.Join(s.Revisions, s.Revision.ID) }

// openPrior opens a file of the prior revision.
func (s Job) openPrior(name string) (*os.File, error) {
	return openIn(filepath.Join(s.Revisions, s.Prior.ID), name)
}

// openIn opens a file for reading. It follows no symlink out of dir, and a pipe in the file's place does not block it.
func openIn(dir, name string) (*os.File, error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	return root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

// Stage downloads and unpacks the revision's files into the revision's folder.
func (s Job) Stage(ctx context.Context) (err error) {
	for _, f := range s.Revision.Files {
		if !filepath.IsLocal(f.Name) {
			return fmt.Errorf("the release's file %q would lie outside of its folder", f.Name)
		}
	}
	defer func() {
		if ctx.Err() == nil { // after a cancellation the downloads stay, for the next keeper to resume or for pruning to remove
			err = errors.Join(err, os.RemoveAll(s.Scratch))
		}
		if err == nil && s.Revision.Service.Image != "" {
			s.Images.remember(s.Environment, staged{s.dir(), s.Revision})
		}
	}()

	// If the revision's folder already exists, a process may be using it, so replace only the damaged files.
	missing := s.Revision.Files
	_, absent := os.Stat(s.dir())
	if absent == nil {
		if err := s.makeWritable(s.dir()); err != nil {
			return badRelease{err}
		}
		missing = damaged(ctx, s.dir(), s.Revision)
	}
	if absent == nil && len(missing) == 0 {
		return nil
	}
	if err := os.MkdirAll(s.Scratch, 0o700); err != nil {
		return err
	}
	if err := s.downloadAll(ctx, s.linkLayers(missing, absent == nil)); err != nil {
		return err
	}
	if absent == nil {
		return s.place(s.dir(), missing)
	}
	tree := filepath.Join(s.Scratch, "tree")
	if err := s.unpack(ctx, tree); err != nil {
		return err
	}
	if err := s.place(tree, missing); err != nil {
		return err
	}
	if err := errors.Join(s.makeWritable(tree), s.linkVolumes(tree)); err != nil {
		return badRelease{err}
	}
	if err := s.checkStatic(tree); err != nil {
		return err
	}
	if err := publish(ctx, tree); err != nil {
		return err
	}
	return atomicfile.Rename(tree, s.dir())
}

// room returns how many bytes may still be written, and fails if that is less than the parameter needed.
func (s Job) room(needed int64) (int64, error) {
	free, err := s.DiskFree(s.Scratch)
	if err == nil && free-spareDisk <= needed {
		err = fmt.Errorf("the disk of %s is too full: %d MiB are free, and the release needs %d MiB, including the space that must stay free",
			s.Revisions, free>>20, (needed+spareDisk)>>20+1)
	}
	return free - spareDisk, err
}

func (s Job) unpack(ctx context.Context, tree string) error {
	if err := os.RemoveAll(tree); err != nil {
		return err
	}
	name := s.Revision.Service.Unpack
	if name == "" {
		return os.Mkdir(tree, 0o755)
	}
	i := slices.IndexFunc(s.Revision.Files, func(f model.File) bool { return f.Name == name })
	if i < 0 {
		return fmt.Errorf("unpack: the release has no file %s", name)
	}
	room, err := s.room(0)
	if err != nil {
		return err
	}
	err = unpackFile(ctx, s.downloaded(s.Revision.Files[i]), tree, artifact.Limits{Bytes: room, File: room, Entries: 1_000_000})
	if errors.Is(err, artifact.ErrLimit) {
		return fmt.Errorf("unpack %s: the archive exceeds a limit (the disk has room for %d MiB): %w", name, room>>20, err)
	} else if errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("unpack %s: %w", name, err)
	} else if err != nil {
		return badRelease{fmt.Errorf("unpack %s: %w", name, err)}
	}
	return nil
}

// place moves downloaded files into tree, overwriting any that were unpacked from the release's
// archive. It does not follow symlinks that lead out of tree.
func (s Job) place(tree string, files []model.File) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, f := range files {
		mode := fs.FileMode(0o644)
		if f.Executable {
			mode = 0o755
		}
		err := errors.Join(os.Chmod(s.downloaded(f), mode), root.MkdirAll(filepath.Dir(f.Name), 0o755))
		if err == nil {
			err = moveInto(root, s.downloaded(f), f.Name)
		}
		if err != nil {
			return fmt.Errorf("the release's file %s: %w", f.Name, err)
		}
	}
	return nil
}

// moveInto moves `file` to the path `name` inside tree. It renames relative to an open handle of the target folder.
// With a plain path, the service could redirect the file out of the tree by replacing that folder with a symlink.
func moveInto(tree *os.Root, file, name string) error {
	dir, err := tree.OpenFile(filepath.Dir(name), os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Renameat(unix.AT_FDCWD, file, int(dir.Fd()), filepath.Base(name))
}

// damaged lists the files on disk that differ from the release or are missing. It ignores the files that the service may change.
func damaged(ctx context.Context, dir string, rev model.Revision) (files []model.File) {
	for _, f := range rev.Files {
		if mayChange(rev, f.Name) {
			continue
		}
		var found model.File
		if ctx.Err() == nil {
			found, _ = hashFile(dir, f.Name) // an unreadable file counts as damaged
		}
		found.Name = f.Name
		if found != f {
			files = append(files, f)
		}
	}
	return files
}

// mayChange reports whether a service may rewrite a file of its release. Python, for example, rewrites its bytecode files by itself.
func mayChange(rev model.Revision, name string) bool {
	return filepath.Base(filepath.Dir(name)) == "__pycache__" || rev.Service.InVolume(name) ||
		slices.ContainsFunc(rev.Service.Writable, func(dir string) bool { return strings.HasPrefix(name, filepath.Clean(dir)+"/") })
}

func hashFile(dir, name string) (model.File, error) {
	f, err := openIn(dir, name)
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

// checkStatic refuses a revision that lacks one of its static folders.
func (s Job) checkStatic(tree string) error {
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	defer root.Close()
	for _, m := range s.Revision.Service.Mounts() {
		if info, err := root.Stat(m.Folder); (err != nil || !info.IsDir()) && m.InImage == "" && !s.Revision.Service.WritesTo(m.Folder) {
			return badRelease{fmt.Errorf("static: the release has no folder %s", m.Folder)}
		}
	}
	return nil
}

// Verify returns an error if one of the revision's files in dir has changed since it was staged. It skips the blobs of container images.
func Verify(ctx context.Context, dir string, rev model.Revision) error {
	used := rev
	// Skip the container image's blobs. The container runtime uses its own copy of them, which it has already verified.
	used.Files = slices.DeleteFunc(slices.Clone(rev.Files), func(f model.File) bool { return isBlob(rev, f) })
	if changed := damaged(ctx, dir, used); changed != nil {
		return fmt.Errorf("the file %s has changed since it was staged; make the service write to $FORGEYARD_DATA, or list the folder under `writable`",
			changed[0].Name)
	}
	return nil
}
