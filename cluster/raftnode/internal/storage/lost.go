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
	path   string
	opened fs.FileInfo // identifies the file that was opened; nil if only a deletion, and not a replacement, is to be detected
}

func neededFiles(cfg Options) []neededFile {
	log := filepath.Join(cfg.Dir, LogFile)
	opened, _ := os.Stat(log) // The error is ignored: without the file's identity a replacement goes unnoticed, but a deletion is still detected.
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
