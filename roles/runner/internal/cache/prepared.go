// This file caches prepared source trees. They are only an optimization, so they use only spare space.

package cache

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/prepared"
)

const (
	treePrefix = "tree" // This prefix cannot collide with other keys, which are hexadecimal.
	// treeShare limits prepared trees: the disk's free space must be at least this many times their total size.
	treeShare = 10
)

func treeKey(base artifact.Digest) string { return treePrefix + base.Hex()[:32-len(treePrefix)] }

func (e *entry) isTree() bool { return strings.HasPrefix(e.Key, treePrefix) }

// MakeRoomForTree reports whether another unpacked source tree fits, without evicting a cache or leaving jobs short of disk
// space. To make room, it moves the oldest trees of other bases to the trash directory, because no job may need those again.
func (s *Store) MakeRoomForTree(base artifact.Digest, bytes int64, trash string) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	free, err := supervisor.DiskFree(s.dir)
	if err != nil {
		return false, err
	}
	room, unused := (free-s.diskFree)/treeShare, s.space
	var others []*entry
	var ofOthers int64
	for _, e := range s.entries {
		unused -= e.bytes
		if !e.isTree() {
			continue
		}
		room -= e.bytes
		if e.Key != treeKey(base) {
			others, ofOthers = append(others, e), ofOthers+e.bytes
		}
	}
	lacking := bytes - min(room, unused)
	if lacking > ofOthers {
		return false, nil
	}
	for ; lacking > 0; others = others[1:] {
		if err := s.discard(others[0], trash); err != nil {
			return false, err
		}
		lacking -= others[0].bytes
	}
	return true, nil
}

// PutTree moves an unpacked source tree into the cache. If the number of trees then exceeds the given
// limit, the oldest are moved to the trash directory.
func (s *Store) PutTree(base artifact.Digest, seal *prepared.Seal, dir, trash string, most int) error {
	bytes, err := Size(dir)
	if err != nil {
		return err
	}
	if _, err := s.put(&entry{Item: Item{Key: treeKey(base), Derived: true}, bytes: bytes, seal: seal}, nil, dir, trash); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	trees := slices.DeleteFunc(slices.Clone(s.entries), func(e *entry) bool { return !e.isTree() })
	for _, e := range trees[:max(0, len(trees)-most)] {
		if err := s.discard(e, trash); err != nil {
			return err
		}
	}
	return nil
}

// TakeTree moves a prepared tree of the given base out of the store to dest, and returns its checksum (seal). It returns nil if there is no such tree.
func (s *Store) TakeTree(base artifact.Digest, dest string) *prepared.Seal {
	taken, found := s.Take(treeKey(base), 0, dest)
	if !found {
		return nil
	}
	return taken.seal
}
