// This file notices files that were deleted or replaced while the store is open.

package storage

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// neededFile is a file without which Open would refuse the store.
type neededFile struct {
	path string
	// opened identifies the file as it was when the store was opened, so that a replacement is detected. If it is nil, only a deletion is detected.
	opened fs.FileInfo
}

func neededFiles(cfg Options) []neededFile {
	log := filepath.Join(cfg.Dir, LogFile)
	// The error is ignored. If Stat fails, the store can still detect that the log file was deleted, though not that it was replaced.
	opened, _ := os.Stat(log)
	files := []neededFile{{log, opened}}
	for _, name := range []string{MarkerFile, MarkFile, TailFile} {
		files = append(files, neededFile{path: filepath.Join(cfg.IdentityDir, name)})
	}
	return files
}

// LostFile returns the path of a file that was deleted or replaced since Open, or "". Writes to an open file keep succeeding
// after that, so nothing else would notice the loss before the next start.
func (s *Store) LostFile() string {
	for _, file := range s.needed {
		now, err := os.Stat(file.path)
		if errors.Is(err, fs.ErrNotExist) || err == nil && file.opened != nil && !os.SameFile(file.opened, now) {
			return file.path
		}
	}
	return ""
}
