// Package restictest simulates a repository for tests in virtual time, which cannot run restic. The repository is a real folder:
// the one that follows "rest:" or "s3:" in its address. Opening it takes two seconds.
// The repository does not answer while the folder has a file named "hanging".
package restictest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Repository implements restic.Repository.
type Repository struct {
	restic.Access
	Source string // the folder to which the paths of a backup are relative
}

func (r Repository) path(elem ...string) string {
	return filepath.Join(Folder(r.Address), filepath.Join(elem...))
}

// Folder returns that of a repository's address.
func Folder(address string) string {
	return strings.TrimPrefix(strings.TrimPrefix(address, "rest:"), "s3:")
}

func (r Repository) open(ctx context.Context) error {
	for hangs := true; hangs; {
		if backoff.Sleep(ctx, 2*time.Second) != nil {
			return context.Cause(ctx)
		}
		_, err := os.Stat(r.path("hanging"))
		hangs = err == nil
	}
	password, err := os.ReadFile(r.path("password"))
	if err != nil {
		return fmt.Errorf("there is no repository at %s", r.Address)
	} else if string(password) != r.Secrets["RESTIC_PASSWORD"] {
		return errors.New("RESTIC_PASSWORD does not open the repository")
	}
	return nil
}

// Init creates the simulated repository by storing its password.
func (r Repository) Init(context.Context) error {
	return os.WriteFile(r.path("password"), []byte(r.Secrets["RESTIC_PASSWORD"]), 0o600)
}

// Backup copies the files first and then lets the simulated time pass, so a write during the backup is missing from the snapshot.
func (r Repository) Backup(ctx context.Context, c restic.Contents) (restic.Snapshot, error) {
	now := time.Now().UTC()
	s := restic.Snapshot{ID: fmt.Sprintf("%08x", uint32(now.UnixMilli())), Time: now, Origin: r.Origin, Dump: c.Dump, Extra: c.Extra, Version: c.Version}
	s.Move, s.Migrations, s.Unsound, s.DiscardedBy = c.Move, c.Migrations, c.Unsound, c.DiscardedBy
	s.Interim, s.Began, s.Base = c.Interim, c.Began, c.Base
	var err error
	for _, path := range c.Paths {
		source := os.DirFS(filepath.Join(r.Source, c.Root, path))
		err = errors.Join(err, os.CopyFS(r.path(r.Of, s.ID, path), source))
	}
	if c.Copies != "" {
		err = errors.Join(err, replaceDatabases(c.Copies, r.path(r.Of, s.ID)))
	}
	if err = errors.Join(err, r.open(ctx)); err != nil || c.Partial {
		return s, err
	}
	s.Bytes, err = r.Size(ctx, s.ID)
	text, _ := json.Marshal(s) // Encoding strings and numbers cannot fail.
	return s, errors.Join(err, os.WriteFile(r.path(r.Of, s.ID+".json"), text, 0o600))
}

// replaceDatabases puts the files of Contents.Copies into a snapshot's folder, and deletes their sidecars there.
func replaceDatabases(copies, snapshot string) error {
	err := fs.WalkDir(os.DirFS(copies), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		for _, suffix := range append(restic.Sidecars(), "") {
			err = errors.Join(err, os.RemoveAll(filepath.Join(snapshot, path+suffix)))
		}
		return err
	})
	return errors.Join(err, os.CopyFS(snapshot, os.DirFS(copies)))
}

// List returns the complete snapshots. It leaves out partial ones.
func (r Repository) List(ctx context.Context) (l restic.Listing, err error) {
	err = r.open(ctx)
	files, _ := filepath.Glob(r.path(r.Of, "*.json")) // Glob cannot fail, because the pattern is well-formed.
	for _, file := range files {
		var s restic.Snapshot
		if text, err := os.ReadFile(file); err != nil || json.Unmarshal(text, &s) != nil {
			l.Unreadable = filepath.Base(file)
		} else if s.Base.IsJournal {
			l.Bases = append(l.Bases, s)
		} else if s.Interim {
			l.Interim = append(l.Interim, s)
		} else {
			l.Complete = append(l.Complete, s)
		}
	}
	return l, err
}

// Size returns the total size of a snapshot's files, plus one byte.
func (r Repository) Size(_ context.Context, id string) (int64, error) {
	size := int64(1)
	err := filepath.Walk(r.path(r.Of, id), func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			size += info.Size()
		}
		return err
	})
	return size, err
}

// LeastSpace returns size, because the simulation has no sparse files.
func (Repository) LeastSpace(_ context.Context, _ string, size int64) (int64, error) {
	return size, nil
}

// Forget deletes the snapshots with their files.
func (r Repository) Forget(_ context.Context, snapshots []restic.Snapshot) (err error) {
	for _, s := range snapshots {
		err = errors.Join(err, os.Remove(r.path(r.Of, s.ID+".json")), os.RemoveAll(r.path(r.Of, s.ID)))
	}
	return err
}

// Check reports damage if a snapshot's folder has been deleted.
func (r Repository) Check(ctx context.Context, _ bool) error {
	l, err := r.List(ctx)
	for _, s := range l.Complete {
		if _, err := r.Size(ctx, s.ID); err != nil {
			return fmt.Errorf("%w: %w", restic.ErrDamaged, err)
		}
	}
	return err
}

// Restore copies the files back.
func (r Repository) Restore(ctx context.Context, id, dir string) error {
	return errors.Join(os.CopyFS(dir, os.DirFS(r.path(r.Of, id))), r.open(ctx))
}

// ReadFile reads a file of a snapshot.
func (r Repository) ReadFile(_ context.Context, id, path string) ([]byte, error) {
	return os.ReadFile(r.path(r.Of, id, path))
}

// CopyFile writes a file of a snapshot to w.
func (r Repository) CopyFile(ctx context.Context, id, path string, w io.Writer) error {
	content, err := r.ReadFile(ctx, id, path)
	if err == nil {
		_, err = w.Write(content)
	}
	return err
}
