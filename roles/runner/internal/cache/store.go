// Package cache stores an agent's cache directories between jobs. It finds them by key, and evicts them when they
// exceed a total size.
//
// A job moves a directory out of the store and back when it finishes, so no two jobs share one, and a crash loses only
// those in use. Concurrent jobs each return their own, so a key may have several directories.
//
// A directory's metadata is encoded in its name, so a single rename stores it. Its Memory is in a file with the same
// name. An older agent that ignores such files renames only the directory, so an outdated Memory is never used.
package cache

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/prepared"
)

const (
	// staleAfter is how long an unused cache of the default branch keeps its priority. Until then, the caches of other refs are evicted first.
	staleAfter   = 7 * 24 * time.Hour
	nameFormat   = "%32s-%d-%d-%d-%t"
	memorySuffix = ".inputs"
)

// Item identifies a cache directory.
type Item struct {
	Key string
	// Slot is the number of the agent's job slot, which gives concurrent jobs different paths. A job prefers a cache directory from its own slot.
	Slot    int
	Derived bool // whether this cache may have been seeded from the default branch's
}

// entry describes one cached directory.
type entry struct {
	Item
	used    int64 // Unix nanoseconds
	bytes   int64
	readers int            // the number of jobs that are copying this directory; it is not moved until they finish
	seal    *prepared.Seal // set only for a prepared tree
}

func (e *entry) name() string {
	return fmt.Sprintf(nameFormat, e.Key, e.Slot, e.used, e.bytes, e.Derived)
}

// rank orders evictions, lowest first, so that pull requests do not evict a default branch's caches.
func (e *entry) rank(now time.Time) int {
	switch {
	case e.isTree():
		return -1
	case now.Sub(time.Unix(0, e.used)) > staleAfter:
		return 0
	case e.Derived:
		return 1
	}
	return 2
}

// Store holds an agent's cache directories, by keys of 32 characters. It is safe for concurrent use.
type Store struct {
	dir      string
	space    int64
	diskFree int64

	opening sync.Map // opening holds a lock for each cache key whose file a job is opening. Each lock is a channel that is closed on unlock.

	mu      sync.Mutex
	entries []*entry
}

// NewStore returns a store of at most space bytes in dir. It also evicts entries to keep diskFree bytes of the disk
// free.
func NewStore(dir string, space, diskFree int64) *Store {
	return &Store{dir: dir, space: space, diskFree: diskFree}
}

func (s *Store) path(e *entry) string { return filepath.Join(s.dir, e.name()) }

// Load reads the cache entries that an earlier agent process left on disk. Entries that exceed the
// cache's size limit are moved to the given trash directory.
func (s *Store) Load(trash string) error {
	found, err := os.ReadDir(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(trash, 0o700); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, d := range found {
		e := &entry{}
		if _, err := fmt.Sscanf(d.Name(), nameFormat, &e.Key, &e.Slot, &e.used, &e.bytes, &e.Derived); err == nil && d.IsDir() && e.name() == d.Name() {
			s.entries = append(s.entries, e)
			if e.isTree() { // Discard a cached source tree. It cannot be verified, because its checksum was only in the previous process's memory.
				if err := s.discard(e, trash); err != nil {
					return err
				}
			}
		}
		if dir, isMemory := strings.CutSuffix(filepath.Join(s.dir, d.Name()), memorySuffix); isMemory {
			if _, err := os.Stat(dir); err != nil {
				_ = os.Remove(dir + memorySuffix) // The error is ignored, because a leftover file is never read.
			}
		}
	}
	return s.evict(trash)
}

// best returns the most recently used entry for key, or nil if there is none. It prefers entries from
// the given job slot. If unread is true, it skips entries that are being read.
func (s *Store) best(key string, slot int, unread bool) (best *entry) {
	for _, e := range s.entries {
		switch {
		case e.Key != key || unread && e.readers > 0:
		case best == nil, e.Slot == slot && best.Slot != slot, (e.Slot == slot) == (best.Slot == slot) && e.used > best.used:
			best = e
		}
	}
	return best
}

// Found describes a cached directory that was found in the Store.
type Found struct {
	Bytes  int64
	Memory Memory
	seal   *prepared.Seal
}

// Take moves a cache directory with the given key out of the store to dest.
func (s *Store) Take(key string, slot int, dest string) (_ Found, found bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.best(key, slot, true)
	if e == nil {
		return Found{}, false
	}
	memory := readMemory(s.path(e) + memorySuffix)
	s.forget(e)
	// The rename can fail, because an operator may have removed the directory.
	return Found{e.bytes, memory, e.seal}, os.Rename(s.path(e), dest) == nil
}

// Read finds a cache directory with the given key and passes its path to f. The function f must not modify the directory.
func (s *Store) Read(key string, slot int, f func(dir string) error) (_ Found, found bool, err error) {
	s.mu.Lock()
	e := s.best(key, slot, false)
	if e == nil {
		s.mu.Unlock()
		return Found{}, false, nil
	}
	e.readers++
	s.mu.Unlock()
	memory, err := readMemory(s.path(e)+memorySuffix), f(s.path(e))
	s.mu.Lock()
	defer s.mu.Unlock()
	e.readers--
	return Found{Bytes: e.bytes, Memory: memory}, true, err
}

// Put moves dir into the store, and moves the entries that it evicts into trash. kept is false if there is no room for dir.
func (s *Store) Put(item Item, bytes int64, memory Memory, dir, trash string) (kept bool, err error) {
	stored := memory.bytes()
	return s.put(&entry{Item: item, bytes: bytes + int64(len(stored))}, stored, dir, trash)
}

func (s *Store) put(e *entry, memory []byte, dir, trash string) (kept bool, err error) {
	if e.bytes > s.space { // An entry that can never fit must not evict the others.
		return false, nil
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return false, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	e.used = time.Now().UnixNano()
	if err := os.Rename(dir, s.path(e)); err != nil {
		return false, err
	}
	if len(memory) > 0 {
		// The error is ignored. If this record of modification times is missing, all of the next job's files look new, which only causes a rebuild.
		_ = os.WriteFile(s.path(e)+memorySuffix, memory, 0o600)
	}
	s.entries = append(s.entries, e)
	err = s.evict(trash)
	return slices.Contains(s.entries, e), err
}

// Clear moves all entries to the trash directory, except those that a job is reading.
func (s *Store) Clear(trash string) (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, e := range slices.Clone(s.entries) {
		if e.readers == 0 {
			err = errors.Join(err, s.discard(e, trash))
		}
	}
	return err
}

// evict moves entries into trash until the rest fits. The caller deletes trash, because that is slow.
func (s *Store) evict(trash string) error {
	var total int64
	for _, e := range s.entries {
		total += e.bytes
	}
	over := total - s.space
	if free, err := supervisor.DiskFree(s.dir); err == nil {
		over = max(over, s.diskFree-free)
	}
	now := time.Now()
	for _, e := range slices.SortedFunc(slices.Values(s.entries), func(a, b *entry) int {
		return cmp.Or(cmp.Compare(a.rank(now), b.rank(now)), cmp.Compare(a.used, b.used))
	}) {
		if over <= 0 {
			break
		}
		if e.readers > 0 {
			continue
		}
		if err := s.discard(e, trash); err != nil {
			return err
		}
		over -= e.bytes
	}
	return nil
}

func (s *Store) discard(e *entry, trash string) error {
	if err := os.Rename(s.path(e), filepath.Join(trash, e.name())); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.forget(e)
	return nil
}

func (s *Store) forget(e *entry) {
	_ = os.Remove(s.path(e) + memorySuffix) // The error is ignored, because not every entry has this file.
	s.entries = slices.DeleteFunc(s.entries, func(other *entry) bool { return other == e })
}
