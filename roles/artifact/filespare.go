// This file lets garbage collection work on a full disk. A collection needs three small writes: one to
// read the store's clock, one to ask whether another copy of the cluster uses the store, and one for that
// copy's answer. Each has a preallocated spare file, which is overwritten in place when no new file fits.

package artifact

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"time"
)

const (
	spareSize  = 4096 // the bytes preallocated for each file that must stay writable on a full disk
	spareClock = "clock"
)

func (s *fileStore) spare(name string) string { return filepath.Join(s.dir, "spare", name) }

// makeSpares preallocates the files that the store must be able to write on a full disk, if they are missing
// and there is room. It creates the file "answer" first. Another copy of the cluster writes that file to say
// that it uses the store too. If that write failed, this copy would wrongly conclude that it is the only user.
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

// writeSpare overwrites a preallocated file with text, and pads it with spaces. It returns the file's
// new modification time, which reflects the clock of the artifact store's file system.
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
