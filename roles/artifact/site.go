// This file protects an artifact store that several copies of a cluster can reach. Each running copy, with its own database, is called a
// site. All sites have the same cluster id, so that id cannot decide which of them may own the store and delete from it. The caller
// supplies the rules for that in Options.Site. This file enforces them, and stores the small files (notes) through which sites communicate.

package artifact

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/minio/minio-go/v7"

	"github.com/forgeyard/forgeyard/roles/artifact/internal/s3http"
)

// Site is one running copy of a cluster: its daemons and their database.
type Site interface {
	// MayClaim is called before this cluster takes ownership of a store that has no owner. If it returns an error, the call to the store fails with that
	// error.
	MayClaim(ctx context.Context) error
	// MayDelete returns nil if garbage collection may delete blobs, because no other running copy of the cluster
	// uses the artifact store. Another copy could need blobs that this cluster's database does not list.
	MayDelete(ctx context.Context) error
}

// MayDelete returns an error if this cluster may not delete from the store, for example because another running copy of the cluster uses it. Code that
// deletes unreferenced blobs must call it first, and again for each batch. It may take a few seconds. A store that was opened without a Site always allows
// it.
func MayDelete(ctx context.Context, s Store) error {
	if b, ok := s.(builtin); ok && b.usedBy() != nil {
		return b.usedBy().MayDelete(ctx)
	}
	return nil
}

func mayClaim(ctx context.Context, site Site) error {
	if site == nil {
		return nil
	}
	return site.MayClaim(ctx)
}

// Notes are small named files in the artifact store. Running copies of a cluster (sites) use them to leave messages for each other.
type Notes interface {
	// ReadNote reads a note, which is a small named file in the artifact store. It returns nil if the note does not exist.
	ReadNote(ctx context.Context, name string) ([]byte, error)
	// WriteNote atomically and durably replaces a note, which is a small named file in the artifact store. The notes named
	// "question" and "answer" can be written even if the disk is full. Such a write is not atomic, and pads the text with spaces.
	WriteNote(ctx context.Context, name string, text []byte) error
	RemoveNote(ctx context.Context, name string) error
}

// builtin is implemented by the stores that Open returns.
type builtin interface {
	Notes
	usedBy() Site
}

// NotesIn returns the Notes interface of s. It fails unless s was created by Open.
func NotesIn(s Store) (Notes, error) {
	if b, ok := s.(builtin); ok {
		return b, nil
	}
	return nil, fmt.Errorf("artifact: a store of type %T cannot store notes", s)
}

const maxNote = 64 << 10 // the maximum size of a note, in bytes

func (s *fileStore) usedBy() Site { return s.site }

// ReadNote implements Notes.
func (s *fileStore) ReadNote(ctx context.Context, name string) ([]byte, error) {
	if err := s.admit.pass(ctx); err != nil {
		return nil, err
	}
	// Open the directory first, which makes an NFS client revalidate its cached list of the directory's files.
	if dir, err := os.Open(s.dir); err == nil {
		defer dir.Close()
	}
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, s.mounted()
	}
	return text, explainFile(err)
}

// WriteNote implements Notes.
func (s *fileStore) WriteNote(ctx context.Context, name string, text []byte) error {
	if err := s.admit.pass(ctx); err != nil {
		return err
	}
	err := s.replaceNote(name, text)
	if errors.Is(err, ErrFull) && s.writeNoteInPlace(name, text) {
		return nil
	}
	return err
}

func (s *fileStore) replaceNote(name string, text []byte) error {
	f, err := os.CreateTemp(s.tmp(), "note-*")
	if err != nil {
		return explainFile(err)
	}
	defer os.Remove(f.Name())
	_, err = f.Write(text)
	if err := errors.Join(err, s.sync(f), f.Close()); err != nil {
		return explainFile(err)
	}
	if err := os.Rename(f.Name(), filepath.Join(s.dir, name)); err != nil {
		return explainFile(err)
	}
	return explainFile(s.syncDir(s.dir))
}

// RemoveNote implements Notes.
func (s *fileStore) RemoveNote(_ context.Context, name string) error {
	return ignoreMissing(os.Remove(filepath.Join(s.dir, name)))
}

func (s *s3Store) usedBy() Site { return s.site }

// ReadNote implements Notes.
func (s *s3Store) ReadNote(ctx context.Context, name string) ([]byte, error) {
	if err := s.admit.pass(ctx); err != nil {
		return nil, err
	}
	body, _, _, err := s.client.GetObject(ctx, s.bucket, s.prefix+name, minio.GetObjectOptions{})
	if isNoKey(err) {
		return nil, nil
	}
	if err != nil {
		return nil, explainS3(err)
	}
	defer body.Close()
	text, err := io.ReadAll(io.LimitReader(body, maxNote))
	return text, explainS3(err)
}

// WriteNote implements Notes.
func (s *s3Store) WriteNote(ctx context.Context, name string, text []byte) error {
	if err := s.admit.pass(ctx); err != nil {
		return err
	}
	return explainS3(s.putNamed(ctx, name, text, s3http.PutOptions()))
}

// RemoveNote implements Notes.
func (s *s3Store) RemoveNote(ctx context.Context, name string) error {
	return s.remove(ctx, s.prefix+name)
}
