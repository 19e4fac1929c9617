// Package publish holds the built-in publishers: directory, S3 and webhook.
//
// This file implements the directory publisher.
//
//	PROJECT/VERSION/…             the files; linked into place, never replaced
//	PROJECT/channels/NAME/N.json  every write of the pointer; the highest N counts
//	PROJECT/NAME.json             the highest of them, for readers
//	PROJECT/.staging/             files that are being written
//
// link(2) fails when its target exists, which makes the creation of N.json a compare-and-swap. rename(2) is
// unconditional, and a stopped process would keep a flock, so neither could fence a paused coordinator.
package publish

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// staleAfter is the age at which a staged file is assumed to be left over from a crash.
const staleAfter = 24 * time.Hour

// Directory publishes into a directory that every daemon reaches.
type Directory struct {
	root string
	link func(old, new string) error // os.Link, except in tests, which pause a writer before or after the call
}

// NewDirectory returns the publisher of an absolute path. The directory is created at first use; its parent must exist.
func NewDirectory(root string) *Directory {
	return &Directory{root: filepath.Clean(root), link: os.Link}
}

// PutFile implements model.Publisher.
func (d *Directory) PutFile(ctx context.Context, project, version string, f model.File, open model.Opener) error {
	return refuseIfPermanent(d.putFile(ctx, project, version, f, open))
}

func (d *Directory) putFile(ctx context.Context, project, version string, f model.File, open model.Opener) error {
	target := filepath.Join(d.root, project, version, filepath.FromSlash(f.Name))
	if err := confirm(target, f); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	body, err := open(ctx)
	if err != nil {
		return err
	}
	defer body.Close()
	mode := fs.FileMode(0o644)
	if f.Mode == model.Executable {
		mode = 0o755
	}
	staged, err := d.stage(filepath.Join(d.root, project, ".staging"), "file-*", body, mode)
	if err != nil {
		return err
	}
	defer os.Remove(staged)
	if err := d.makeDir(filepath.Dir(target)); err != nil {
		return err
	}
	switch err := d.link(staged, target); {
	case errors.Is(err, fs.ErrExist):
		return confirm(target, f)
	case err != nil:
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(target))
}

// confirm checks that the file at path has the same content as f, and then syncs its directory.
func confirm(path string, f model.File) error {
	existing, err := os.Open(path)
	if err != nil {
		return err
	}
	defer existing.Close()
	if err := sameContent(existing, f, path); err != nil {
		return err
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}

// RemoveFile implements model.Remover. It also removes the folders that become empty.
func (d *Directory) RemoveFile(_ context.Context, project, version string, f model.File) error {
	top := filepath.Join(d.root, project)
	if _, err := os.Stat(top); errors.Is(err, fs.ErrNotExist) {
		return model.Refusef("%s does not exist; is it mounted?", top)
	}
	target := filepath.Join(top, version, filepath.FromSlash(f.Name))
	err := confirm(target, f)
	if err == nil {
		err = os.Remove(target)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, model.ErrRefused) {
		return refuseIfPermanent(err)
	}
	for dir := filepath.Dir(target); dir != top; dir = filepath.Dir(dir) {
		if err := syscall.Rmdir(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return atomicfile.SyncDir(dir)
		}
	}
	return atomicfile.SyncDir(top)
}

// ReadPointer implements model.Publisher.
func (d *Directory) ReadPointer(_ context.Context, project, channel string) (model.Pointer, model.Revision, error) {
	dir := filepath.Join(d.root, project, "channels", channel)
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return model.Pointer{}, "", refuseIfPermanent(err)
	}
	highest := 0
	for _, e := range entries {
		if n, err := strconv.Atoi(strings.TrimSuffix(e.Name(), ".json")); err == nil {
			highest = max(highest, n)
		}
	}
	path := filepath.Join(dir, strconv.Itoa(highest)+".json")
	if highest == 0 { // There is no numbered pointer file, which can happen in a copied directory. Fall back to the channel's plain JSON file.
		path = filepath.Join(d.root, project, channel+".json")
	}
	f, err := os.Open(path)
	if highest == 0 && errors.Is(err, fs.ErrNotExist) {
		return model.Pointer{}, "", nil
	}
	if err != nil {
		return model.Pointer{}, "", refuseIfPermanent(err)
	}
	defer f.Close()
	p, err := decodePointer(f, path)
	return p, model.Revision(strconv.Itoa(highest)), refuseIfPermanent(err)
}

// SwapPointer implements model.Publisher.
//
// The new pointer is staged before N.json is linked, and each writer removes the staged files of earlier writers before it renames
// its own. So a writer that was paused after its link cannot later overwrite NAME.json with an old pointer.
func (d *Directory) SwapPointer(_ context.Context, p model.Pointer, old model.Revision) error {
	n, _ := strconv.Atoi(string(old)) // An empty revision, which means that there is no pointer yet, counts as 0.
	n++
	dir := filepath.Join(d.root, p.Project, "channels", p.Channel)
	staging := filepath.Join(dir, ".staging")
	staged, err := d.stage(staging, strconv.Itoa(n)+"-*", bytes.NewReader(encodePointer(p)), 0o644)
	if err != nil {
		return refuseIfPermanent(err)
	}
	defer os.Remove(staged)
	postdate(staged, filepath.Join(d.root, p.Project, p.Channel+".json"))
	switch err := d.link(staged, filepath.Join(dir, strconv.Itoa(n)+".json")); {
	case errors.Is(err, fs.ErrExist), errors.Is(err, fs.ErrNotExist):
		return model.ErrPointerChanged
	case err != nil:
		return refuseIfPermanent(err)
	}
	// The channel's new pointer is already in effect. Errors from here on must not be marked as refusals,
	// because a refusal means that nothing has changed.
	if err := errors.Join(atomicfile.SyncDir(dir), removeEarlier(staging, n)); err != nil || p.Version == "" {
		return err
	}
	switch err := os.Rename(staged, filepath.Join(d.root, p.Project, p.Channel+".json")); {
	case errors.Is(err, fs.ErrNotExist):
		return model.ErrPointerChanged
	case err != nil:
		return err
	}
	return atomicfile.SyncDir(filepath.Join(d.root, p.Project))
}

// postdate ensures that the new channel pointer file `staged` has a modification time in a later second than
// the file `current`, which it replaces. Last-Modified and nginx's ETag have a resolution of one second. If
// both files had the same second, a client that cached the old pointer would get 304 Not Modified.
func postdate(staged, current string) {
	before, err := os.Stat(current)
	if err != nil {
		return
	}
	next := time.Unix(before.ModTime().Unix()+1, 0)
	if info, err := os.Stat(staged); err == nil && info.ModTime().Before(next) {
		_ = os.Chtimes(staged, time.Time{}, next) // Ignore an error, because publishing must also work on a network share that forbids setting times.
	}
}

// removeEarlier removes the temporary files left by earlier updates of a channel's pointer. Updates are numbered, and n is the current one.
func removeEarlier(staging string, n int) error {
	entries, err := os.ReadDir(staging)
	for _, e := range entries {
		prefix, _, _ := strings.Cut(e.Name(), "-")
		if other, bad := strconv.Atoi(prefix); bad == nil && other < n {
			if failed := os.Remove(filepath.Join(staging, e.Name())); !errors.Is(failed, fs.ErrNotExist) {
				err = errors.Join(err, failed)
			}
		}
	}
	return err
}

// stage writes a durable temporary file in dir.
func (d *Directory) stage(dir, pattern string, body io.Reader, mode fs.FileMode) (string, error) {
	if err := d.makeDir(dir); err != nil {
		return "", err
	}
	f, err := os.CreateTemp(dir, pattern)
	if err != nil {
		return "", err
	}
	if info, err := f.Stat(); err == nil {
		// Remove stale staged files. Their age is measured against this new file's timestamp, which comes from the file server's clock.
		removeOlder(dir, info.ModTime().Add(-staleAfter))
	}
	_, err = io.Copy(f, body)
	if err := errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return "", errors.Join(err, os.Remove(f.Name()))
	}
	return f.Name(), nil
}

// removeOlder deletes the staged files that are older than cutoff. A failure only leaves them for the next time.
func removeOlder(dir string, cutoff time.Time) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.ModTime().Before(cutoff) {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// makeDir creates a directory and its parents up to the root, durably and readable for a web server.
// It creates nothing above the root: a missing parent may be a file system that is not mounted.
func (d *Directory) makeDir(dir string) error {
	err := os.Mkdir(dir, 0o755)
	if errors.Is(err, fs.ErrNotExist) {
		if dir == d.root {
			return model.Refusef("the parent of the publisher's directory %s does not exist", d.root)
		}
		if err = d.makeDir(filepath.Dir(dir)); err == nil {
			err = os.Mkdir(dir, 0o755)
		}
	}
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil
	case err != nil:
		return err
	}
	return errors.Join(os.Chmod(dir, 0o755), atomicfile.SyncDir(filepath.Dir(dir))) // Chmod overrides the daemon's umask.
}

// refuseIfPermanent marks a file system error as model.ErrRefused if retrying cannot fix it.
func refuseIfPermanent(err error) error {
	for _, permanent := range []error{fs.ErrPermission, syscall.EROFS, syscall.ENOTDIR, syscall.EISDIR, syscall.ENAMETOOLONG} {
		if errors.Is(err, permanent) && !errors.Is(err, model.ErrRefused) {
			return model.Refusef("%w", err)
		}
	}
	return err
}
