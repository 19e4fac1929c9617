// This file lets garbage collection work on a full disk. A collection must write a file in order to read the store's clock, and another to ask whether a
// second running copy of the cluster uses the store. That copy must be able to write its answer. Each of these writes has a preallocated spare file, which
// is overwritten in place when no new file fits.

package artifact

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"time"
)

const (
	spareSize  = 4096 // the size of a spare file, in bytes
	spareClock = "clock"
)

func (s *fileStore) spare(name string) string { return filepath.Join(s.dir, "spare", name) }

// makeSpares preallocates the files that the store must be able to write on a full disk, if they are missing and
// there is room. The file "answer" matters most, so it comes first. Another running copy of the cluster reveals
// itself by writing that file. Without it, this copy would wrongly conclude that it is the store's only user.
func (s *fileStore) makeSpares() {
	for _, name := range []string{"answer", "question", spareClock} {
		if info, err := os.Stat(s.spare(name)); err == nil && info.Size() >= spareSize {
			continue
		}
		_ = os.Mkdir(s.spare(""), 0o700) // The error is ignored, because the directory may already exist.
		if _, err := s.writeSpare(name, os.O_CREATE, nil); err != nil {
			return // Give up for now. The next check of the store's marker file tries again.
		}
	}
}

// writeSpare overwrites a preallocated file with a text, padded with spaces. It returns the time of the write by the store's clock.
func (s *fileStore) writeSpare(name string, flag int, text []byte) (time.Time, error) {
	f, err := os.OpenFile(s.spare(name), os.O_WRONLY|flag, 0o600)
	if err != nil {
		return time.Time{}, err
	}
	padded := bytes.Repeat([]byte{' '}, spareSize)
	copy(padded, text)
	_, err = f.Write(padded)
	err = errors.Join(err, s.sync(f))
	info, unknown := f.Stat()
	if err := errors.Join(err, unknown, f.Close()); err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}

// writeNoteInPlace writes a note (a small named file) into its preallocated file, which works on a full disk. It reports whether it could. Readers may
// briefly see no note, or a mix of the old and the new one.
func (s *fileStore) writeNoteInPlace(name string, text []byte) bool {
	if len(text) > spareSize {
		return false
	}
	note := filepath.Join(s.dir, name)
	if _, err := s.writeSpare(name, 0, text); err != nil || ignoreMissing(os.Remove(note)) != nil {
		return false
	}
	return os.Link(s.spare(name), note) == nil
}
