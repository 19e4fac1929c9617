// This file lets garbage collection work on a full disk. A collection must write in order to read the store's clock, and to ask
// whether another copy of the cluster (a site) uses the store. That site must be able to write its answer. Each of these writes
// has a preallocated spare file, which is overwritten in place when no new file fits.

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

// makeSpares creates the missing spare files if there is room. The file for the answer comes first. If another
// site could not answer, this one would wrongly conclude that it is the store's only user.
func (s *fileStore) makeSpares() {
	for _, name := range []string{"answer", "question", spareClock} {
		if info, err := os.Stat(s.spare(name)); err == nil && info.Size() >= spareSize {
			continue
		}
		_ = os.Mkdir(s.spare(""), 0o700) // The directory may already exist.
		if _, err := s.writeSpare(name, os.O_CREATE, nil); err != nil {
			return // The next check of the store's marker file tries again.
		}
	}
}

// writeSpare overwrites a spare file with a text and trailing spaces, and returns the time of the write by the store's clock.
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

// writeNoteInPlace writes a note that has a spare file, and reports whether it could. Readers may briefly see no note or a mixed one.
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
