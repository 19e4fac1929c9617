// This file adds checksums to the data in the bolt file. Bolt has none, and a node must stop if a vote or an entry was
// corrupted.

package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"sync"

	"github.com/fxamacker/cbor/v2"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/forgeyard/forgeyard/cluster"
)

// sealSize is the size of a CRC-32C, which detects every error burst of up to 32 bits.
const sealSize = 4

var (
	castagnoli  = crc32.MakeTable(crc32.Castagnoli)
	errUnsealed = errors.New("checksum mismatch")
)

// sealedLog adds a checksum to every entry and verifies it at every read. Checksums cannot reveal that the newest
// entries are missing. The tail mark, a separate record of the last index, does that.
type sealedLog struct {
	raft.LogStore
	tail *tailMark
}

func (s sealedLog) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

func (s sealedLog) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	sealed := make([]*raft.Log, len(entries))
	for i, entry := range entries {
		c := *entry // Copy the entry, because the library's other goroutines still use the original.
		c.Extensions = binary.BigEndian.AppendUint32(append([]byte(nil), c.Extensions...), entrySum(entry))
		sealed[i] = &c
	}
	if err := s.LogStore.StoreLogs(sealed); err != nil {
		return err
	}
	if err := s.tail.follow(entries[len(entries)-1].Index); err != nil {
		return fmt.Errorf("%w: %w", ErrStoredUnmarked, err)
	}
	return nil
}

// ErrStoredUnmarked means that the entries were stored, but writing the tail mark (the record of the log's last index) failed.
var ErrStoredUnmarked = errors.New("the Raft log was written, but the file that records its last index was not")

func (s sealedLog) GetLog(index uint64, entry *raft.Log) error {
	if err := s.LogStore.GetLog(index, entry); err != nil {
		return err
	}
	return unsealEntry(index, entry)
}

// DeleteRange deletes the log entries from low to high. If that includes the newest entry, it first lowers
// the separately recorded last index (the tail mark), which must never point past the end of the log.
func (s sealedLog) DeleteRange(low, high uint64) error {
	if last := s.tail.load(); low <= last && last <= high {
		first, err := s.FirstIndex()
		if err != nil {
			return err
		}
		left := uint64(0) // the log's last index after the deletion, or 0 if the whole log is deleted
		if first < low {
			left = low - 1
		}
		if err := s.tail.lower(left); err != nil {
			return err
		}
	}
	return s.LogStore.DeleteRange(low, high)
}

// unsealEntry verifies an entry that was read at index, and removes its checksum.
func unsealEntry(index uint64, entry *raft.Log) error {
	n := len(entry.Extensions) - sealSize
	if n < 0 {
		return fmt.Errorf("entry %d: %w", index, errUnsealed)
	}
	sum := binary.BigEndian.Uint32(entry.Extensions[n:])
	entry.Extensions = entry.Extensions[:n:n]
	if n == 0 {
		entry.Extensions = nil
	}
	if entry.Index != index || sum != entrySum(entry) {
		return fmt.Errorf("entry %d: %w", index, errUnsealed)
	}
	return nil
}

// entrySum returns a checksum of every field, and of the length of each variable-length field.
func entrySum(entry *raft.Log) uint32 {
	b := make([]byte, 0, 64)
	for _, v := range []uint64{entry.Index, entry.Term, uint64(entry.Type), uint64(len(entry.Data)), uint64(len(entry.Extensions))} {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	if !entry.AppendedAt.IsZero() {
		b = binary.BigEndian.AppendUint64(b, uint64(entry.AppendedAt.UnixNano()))
	}
	sum := crc32.Update(0, castagnoli, b)
	return crc32.Update(crc32.Update(sum, castagnoli, entry.Data), castagnoli, entry.Extensions)
}

// keyStable is the single database key under which the type sealedStable stores all of its values.
const keyStable = "stable"

// keyOwner is the key under which Raft's stable store records the node that it belongs to. This detects a store copied from another
// node, which the term and log checks may miss. Such a store lacks this node's vote, so this node could vote twice in one term.
const keyOwner = "Owner"

func ownerOf(self cluster.Identity) string {
	return fmt.Sprintf("node %s of cluster %s", self.Node, self.Cluster)
}

// sealedStable is a Raft stable store that saves the term and the vote together in one checksummed
// record. If they had separate keys, a vote lost to corruption would look as if it had never been cast.
type sealedStable struct {
	bolt *raftboltdb.BoltStore

	mu     sync.Mutex
	values map[string][]byte
	// voteTerm buffers a vote's term until its candidate is known, because the Raft library sets the two in separate calls. It is nil at other times.
	voteTerm []byte
}

// The library stores a vote by setting these two keys, in this order, and grants the vote only after both.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// openStable loads Raft's stable store, which is kept as a single record in Bolt. If the record is missing, the result is empty.
func openStable(bolt *raftboltdb.BoltStore) (*sealedStable, error) {
	s := &sealedStable{bolt: bolt, values: map[string][]byte{}}
	b, err := bolt.Get([]byte(keyStable))
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return s, nil
	}
	if err != nil {
		return nil, err
	}
	if s.values, err = unsealStable(b); err != nil {
		return nil, fmt.Errorf("read the stored Raft term and vote: %w", err)
	}
	return s, nil
}

func sealStable(values map[string][]byte) ([]byte, error) {
	b, err := cbor.Marshal(values)
	if err != nil {
		return nil, err
	}
	return append(binary.BigEndian.AppendUint32(nil, crc32.Checksum(b, castagnoli)), b...), nil
}

func unsealStable(b []byte) (values map[string][]byte, err error) {
	if len(b) < sealSize || binary.BigEndian.Uint32(b) != crc32.Checksum(b[sealSize:], castagnoli) {
		return nil, errUnsealed
	}
	if err := cbor.Unmarshal(b[sealSize:], &values); err != nil {
		return nil, err
	}
	if values == nil { // CBOR null decodes to a nil map, which cannot store a vote.
		return nil, errors.New("the stored record is null")
	}
	return values, nil
}

// owner returns the node that owns the store, or "" if the store has never been opened for writing.
func (s *sealedStable) owner() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return string(s.values[keyOwner])
}

// Set implements raft.StableStore. After an error Get returns the old value, although the new one may be on disk.
//
// The term of a vote is written together with its candidate. That saves a transaction, and a crash cannot leave the new
// term beside the candidate of an earlier vote.
func (s *sealedStable) Set(key, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	value = append([]byte(nil), value...)
	if string(key) == keyVoteTerm {
		s.voteTerm = value
		return nil
	}
	next := maps.Clone(s.values)
	next[string(key)] = value
	completesVote := string(key) == keyVoteCandidate && s.voteTerm != nil
	if completesVote {
		next[keyVoteTerm] = s.voteTerm
	}
	record, err := sealStable(next)
	if err != nil {
		return err
	}
	if err := s.bolt.Set([]byte(keyStable), record); err != nil {
		return err
	}
	s.values = next
	if completesVote {
		s.voteTerm = nil
	}
	return nil
}

// Get implements raft.StableStore.
func (s *sealedStable) Get(key []byte) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	value, ok := s.values[string(key)]
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound // Return exactly this error, because the Raft library compares its text.
	}
	return append([]byte(nil), value...), nil
}

// SetUint64 implements raft.StableStore.
func (s *sealedStable) SetUint64(key []byte, value uint64) error {
	return s.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

// GetUint64 implements raft.StableStore.
func (s *sealedStable) GetUint64(key []byte) (uint64, error) {
	b, err := s.Get(key)
	if err != nil {
		return 0, err
	}
	if len(b) != 8 {
		return 0, fmt.Errorf("%s is not a number", key)
	}
	return binary.BigEndian.Uint64(b), nil
}
