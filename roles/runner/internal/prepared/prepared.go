// Package prepared unpacks a base (a packed source tree that builds share) in advance, and later verifies and adapts that
// tree for a job. Reading a tree takes a fraction of the time of writing it.
//
// Other jobs could modify the tree while it waits. Its Seal therefore stays in the agent's memory, and Claim checks every byte.
package prepared

import (
	"archive/tar"
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"path"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/sourcebase"
)

// Seal records the checksum of a tree just after it was unpacked.
type Seal struct {
	base    model.Digest
	tree    model.Digest
	folders map[string]bool // the folders that the base lists explicitly; the others are implied by their contents
}

// Unpack unpacks a base archive into dir, and returns the tree's checksum as a Seal. No job may run meanwhile.
func Unpack(ctx context.Context, base io.Reader, digest model.Digest, dir string, most artifact.Limits) (*Seal, error) {
	s := &Seal{base: digest, folders: map[string]bool{}}
	err := sourcebase.Pipe(func(plain io.Writer) error { return s.decompress(base, plain) }, func(plain io.Reader) error {
		_, err := artifact.Unpack(ctx, plain, dir, most)
		return err
	})
	if err == nil {
		s.tree, err = (&walk{folders: s.folders}).run(ctx, dir)
	}
	return s, err
}

// decompress decompresses a base archive, verifies its digest, and records which folders it lists.
func (s *Seal) decompress(base io.Reader, plain io.Writer) error {
	hash, buffered := sha256.New(), bufio.NewWriterSize(plain, chunk)
	z, err := sourcebase.Decompress(io.TeeReader(base, hash))
	if err != nil {
		return err
	}
	defer z.Close()
	for entries := tar.NewReader(io.TeeReader(z, buffered)); ; {
		h, err := entries.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeDir {
			s.folders[path.Clean(h.Name)] = true
		}
	}
	if _, err := io.Copy(buffered, z); err != nil {
		return err
	}
	if model.Digest(hash.Sum(nil)) != s.base {
		return errors.New("the base source archive does not have the expected digest")
	}
	return buffered.Flush()
}

// clockTick is how far the kernel's file timestamps may lag behind time.Now. Claim allows for this
// lag, so that files written by a job never look older than the job's source files.
const clockTick = 10 * time.Millisecond

// ErrChanged means that a prepared tree no longer matches its checksum.
var ErrChanged = errors.New("the source tree that was unpacked in advance has been modified")

// Claim readies a source tree that was unpacked in advance. It verifies the tree in dir, deletes the files in h.Removed, and sets
// the modification time of the others to h.Time. It returns a summary of what remains. After an error the tree must be discarded.
func (s *Seal) Claim(ctx context.Context, dir string, h sourcebase.Header) (artifact.Contents, error) {
	w := &walk{folders: s.folders, removed: make(map[string]bool, len(h.Removed)), present: time.Now().Add(-clockTick), modified: h.Time}
	for _, name := range h.Removed {
		w.removed[name] = true
	}
	found, err := w.run(ctx, dir)
	if err == nil && (found != s.tree || h.Base != s.base) {
		err = ErrChanged
	}
	return w.left, err
}
