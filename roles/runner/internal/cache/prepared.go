// This file caches prepared source trees. They are only an optimization, so they use only spare space.

package cache

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/supervisor"
	"github.com/forgeyard/forgeyard/roles/runner/internal/prepared"
)

const (
	treePrefix = "tree" // This prefix cannot collide with other keys, which are hexadecimal.
	// treeShare limits the disk space for source trees that are unpacked in advance. Together they may use at most 1/treeShare of the free space.
	treeShare = 10
)

func treeKey(base model.Digest) string { return treePrefix + base.Hex()[:32-len(treePrefix)] }

func (e *entry) isTree() bool { return strings.HasPrefix(e.Key, treePrefix) }

// MakeRoomForTree tries to make room for another unpacked source tree, and reports whether it fits. It never evicts a cache or leaves jobs
// short of disk space. It only moves trees of other base archives to the trash, oldest first, since they might never be needed again.
func (s *Store) MakeRoomForTree(base model.Digest, bytes int64, trash string) (bool, error) {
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
func (s *Store) PutTree(base model.Digest, seal *prepared.Seal, dir, trash string, most int) error {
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

// TakeTree moves an unpacked copy of the given base source tree from the cache to dest. It returns the
// tree's checksum, or nil if the cache has no such copy.
func (s *Store) TakeTree(base model.Digest, dest string) *prepared.Seal {
	taken, found := s.Take(treeKey(base), 0, dest)
	if !found {
		return nil
	}
	return taken.seal
}
