// This file stores the tail mark, which is the index of the newest entry. It is kept outside the bolt file, in order to
// detect a log that has lost its last entries.

package storage

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const (
	TailFile   = "raft-tail"
	tailFormat = "%020d %08x\n" // a record is shorter than a disk sector, so it is written completely or not at all
)

// tailMark is a file that records a lower bound on the Raft log's last index. It is raised only after new entries are durable. It is lowered
// and synced before the last entry is deleted. Raising it needs no sync, because the old value is still a valid bound after a power cut.
type tailMark struct {
	file *os.File

	mu   sync.Mutex
	last uint64
}

func tailPath(dir string) string { return filepath.Join(dir, TailFile) }

// createTail writes the tail mark, which records the log's last index, for an empty log. It does nothing if the file already exists.
func createTail(dir string) error {
	if _, err := os.Stat(tailPath(dir)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.WriteOwned(tailPath(dir), tailText(0))
}

func tailText(last uint64) []byte {
	digits := fmt.Sprintf("%020d", last)
	return fmt.Appendf(nil, tailFormat, last, crc32.Checksum([]byte(digits), castagnoli))
}

// readTail returns the Raft log's last index, which is stored separately from the log in TailFile.
func readTail(dir string) (last uint64, err error) {
	b, err := os.ReadFile(tailPath(dir))
	if err != nil {
		return 0, err
	}
	var sum uint32
	if _, err := fmt.Sscanf(string(b), tailFormat, &last, &sum); err != nil || string(b) != string(tailText(last)) {
		return 0, fmt.Errorf("%s: %w", TailFile, errUnsealed)
	}
	return last, nil
}

// openTail opens the file that records the log's last index (the tail mark) for writing.
func openTail(dir string) (*tailMark, error) {
	last, err := readTail(dir)
	if err != nil {
		return nil, err
	}
	f, err := os.OpenFile(tailPath(dir), os.O_WRONLY, 0)
	if err != nil {
		return nil, err
	}
	return &tailMark{file: f, last: last}, nil
}

func (t *tailMark) load() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// follow records that the Raft log now extends to the given index. The entry at that index must already be durable.
func (t *tailMark) follow(last uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.writeLocked(last)
}

// lower records a smaller last index for the Raft log, and syncs that record. Call it before deleting the entries after that index.
func (t *tailMark) lower(last uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.writeLocked(last); err != nil {
		return err
	}
	return t.file.Sync()
}

func (t *tailMark) writeLocked(last uint64) error {
	if _, err := t.file.WriteAt(tailText(last), 0); err != nil {
		return fmt.Errorf("record the Raft log's last index: %w", err)
	}
	t.last = last
	return nil
}

func (t *tailMark) close() error { return t.file.Close() }
