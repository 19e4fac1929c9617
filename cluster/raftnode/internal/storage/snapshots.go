// This file implements the snapshot store. It wraps the library's file store, and adds a checksum of the metadata,
// directory syncs, a size limit, and cleanup after a failed write.

package storage

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc64"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// snapshotsKept is how many snapshots stay on disk, so that a start can fall back to an older intact one.
const snapshotsKept = 3

// These are the names of the library's files, and of the checksum file that this package adds to each snapshot.
const (
	SnapshotsDir       = "snapshots"
	UnfinishedSnapshot = ".tmp"
	MetaFile           = "meta.json"
	StateFile          = "state.bin"
	SealFile           = "seal"
)

var (
	errSnapshotTooLarge = errors.New("the snapshot exceeds the size limit")
	crcTable            = crc64.MakeTable(crc64.ECMA) // the CRC table that the Raft library's file snapshot store uses
)

// Snapshots wraps the Raft library's file snapshot store to protect the metadata. The library
// checksums only the state, and would accept a corrupted index, term or list of voters.
type Snapshots struct {
	*raft.FileSnapshotStore
	dir    string
	logger *slog.Logger
	// Completed is called with the Raft configuration of each completed snapshot. It is needed because the
	// Raft library does not call StoreConfiguration for a snapshot received from the leader.
	Completed func(index uint64, c raft.Configuration)
	Sealing   func() error // called before a snapshot's checksum is written, so that a test can simulate a disk failure
}

func OpenSnapshots(dir string, logger *slog.Logger) (*Snapshots, error) {
	files, err := raft.NewFileSnapshotStoreWithLogger(dir, snapshotsKept, NewLogBridge(logger))
	if err != nil {
		return nil, err
	}
	return &Snapshots{
		FileSnapshotStore: files, dir: filepath.Join(dir, SnapshotsDir), logger: logger,
		Completed: func(uint64, raft.Configuration) {}, Sealing: func() error { return nil },
	}, nil
}

// foundSnapshot describes a Raft snapshot on disk. It may be intact, damaged, or unreadable because of
// an I/O error. An unreadable snapshot might be intact, so the node must not fall back to an older one.
type foundSnapshot struct {
	Meta *raft.SnapshotMeta // has only the ID, term and index if Err is set
	Err  error              // why the snapshot is damaged; nil if it is intact
}

// All checks every snapshot, newest first. The file store's own List silently omits any that it cannot read.
func (s *Snapshots) All() (list []foundSnapshot, err error) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.IsDir() && !strings.HasSuffix(e.Name(), UnfinishedSnapshot) {
			list = append(list, s.examine(e.Name()))
		}
	}
	slices.SortFunc(list, func(a, b foundSnapshot) int { // Sort newest first, as the Raft library's snapshot store does.
		return cmp.Or(cmp.Compare(b.Meta.Term, a.Meta.Term), cmp.Compare(b.Meta.Index, a.Meta.Index), cmp.Compare(b.Meta.ID, a.Meta.ID))
	})
	return list, nil
}

func (s *Snapshots) examine(id string) foundSnapshot {
	var stored struct { // This is the format that the file store writes.
		raft.SnapshotMeta
		CRC []byte
	}
	b, err := os.ReadFile(filepath.Join(s.dir, id, MetaFile))
	if err == nil {
		err = json.NewDecoder(bytes.NewReader(b)).Decode(&stored)
	}
	if err == nil && (stored.ID != id || stored.Version > raft.SnapshotVersionMax) {
		err = errors.New("the snapshot does not match its metadata file")
	}
	var state []byte
	if err == nil {
		state, err = s.checkSeal(&stored.SnapshotMeta)
	}
	// Also verify the CRC that the Raft library stored with the snapshot. The library refuses to open a
	// snapshot with a wrong CRC, and this package's own checksum does not cover that field.
	if err == nil && !bytes.Equal(stored.CRC, binary.BigEndian.AppendUint64(nil, crc64.Checksum(state, crcTable))) {
		err = errUnsealed
	}
	if err == nil {
		return foundSnapshot{Meta: &stored.SnapshotMeta}
	}
	named := &raft.SnapshotMeta{ID: id}
	// Parse the term and index from the name, which Raft's file snapshot store begins with "TERM-INDEX-". A name that does not parse sorts last.
	_, _ = fmt.Sscanf(id, "%d-%d-", &named.Term, &named.Index)
	return foundSnapshot{Meta: named, Err: fmt.Errorf("snapshot %s: %w", id, err)}
}

// Newest returns the ID, term and index of the newest snapshot that is not damaged, or nil if there is none.
func (s *Snapshots) Newest() (*raft.SnapshotMeta, error) {
	all, err := s.All()
	for _, found := range all {
		if found.Err == nil || refusedByKernel(found.Err) {
			return found.Meta, nil
		}
	}
	return nil, err
}

// List implements raft.SnapshotStore. It returns the intact snapshots, and stops at the first unreadable one.
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	all, err := s.All()
	var list []*raft.SnapshotMeta
	for _, found := range all {
		switch {
		case found.Err == nil:
			list = append(list, found.Meta)
		case refusedByKernel(found.Err) && len(list) == 0:
			return nil, found.Err
		case refusedByKernel(found.Err):
			return list, nil
		}
	}
	return list, err
}

// Open implements raft.SnapshotStore.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, r, err := s.FileSnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	if _, err := s.checkSeal(meta); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("snapshot %s: %w", id, err), r.Close())
	}
	return meta, r, nil
}

// checkSeal verifies a snapshot's checksum, and returns the bytes of the state that it covers.
func (s *Snapshots) checkSeal(meta *raft.SnapshotMeta) (state []byte, err error) {
	dir := filepath.Join(s.dir, meta.ID)
	sealed, err := os.ReadFile(filepath.Join(dir, SealFile))
	if err != nil {
		return nil, err
	}
	if state, err = os.ReadFile(filepath.Join(dir, StateFile)); err != nil {
		return nil, err
	}
	sum := sha256.Sum256(state)
	want, err := snapshotSeal(*meta, sum[:])
	if err != nil || string(sealed) != want || meta.Size != int64(len(state)) {
		return nil, errors.Join(errUnsealed, err)
	}
	return state, nil
}

// snapshotSeal returns a checksum over a Raft snapshot's state and the metadata that the Raft library uses.
func snapshotSeal(meta raft.SnapshotMeta, state []byte) (string, error) {
	b, err := json.Marshal(struct {
		Version       raft.SnapshotVersion
		ID            string
		Index, Term   uint64
		Configuration raft.Configuration
		ConfiguredAt  uint64
		State         []byte
	}{meta.Version, meta.ID, meta.Index, meta.Term, meta.Configuration, meta.ConfigurationIndex, state})
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:]) + "\n", err
}

// Create implements raft.SnapshotStore.
func (s *Snapshots) Create(
	version raft.SnapshotVersion, index, term uint64, conf raft.Configuration, confIndex uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.FileSnapshotStore.Create(version, index, term, conf, confIndex, t)
	if err != nil {
		// Remove the partial directories that the Raft library leaves behind when the disk is full. This also
		// breaks any other snapshot that is being written, but that one will be retried.
		return nil, errors.Join(err, s.removeUnfinished())
	}
	return &snapshotSink{SnapshotSink: sink, store: s, sum: sha256.New(), meta: raft.SnapshotMeta{
		Version: version, ID: sink.ID(), Index: index, Term: term, Configuration: conf, ConfigurationIndex: confIndex,
	}}, nil
}

// removeUnfinished removes the snapshots that a crash or a failed write left behind.
func (s *Snapshots) removeUnfinished() error {
	left, err := filepath.Glob(filepath.Join(s.dir, "*"+UnfinishedSnapshot))
	for _, dir := range left {
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

type snapshotSink struct {
	raft.SnapshotSink
	store *Snapshots
	meta  raft.SnapshotMeta
	sum   hash.Hash
	size  int
	done  bool
}

func (s *snapshotSink) Write(b []byte) (int, error) {
	if s.size += len(b); s.size > fsm.MaxSnapshot {
		return 0, fmt.Errorf("%w of %d bytes", errSnapshotTooLarge, fsm.MaxSnapshot)
	}
	s.sum.Write(b)
	return s.SnapshotSink.Write(b)
}

// Close completes the Raft snapshot. It first writes the checksum file and syncs the directory, because the Raft library renames
// the directory without syncing its contents. Both the state machine and the library call Close; the second call does nothing.
func (s *snapshotSink) Close() error {
	if s.done {
		return nil
	}
	s.done = true
	dir := filepath.Join(s.store.dir, s.meta.ID+UnfinishedSnapshot)
	seal, err := snapshotSeal(s.meta, s.sum.Sum(nil))
	if err == nil {
		err = s.store.Sealing()
	}
	if err == nil {
		err = atomicfile.WriteOwned(filepath.Join(dir, SealFile), []byte(seal))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("snapshot %s: %w", s.meta.ID, err), s.Cancel())
	}
	if err := s.SnapshotSink.Close(); err != nil {
		return errors.Join(err, s.discard(dir))
	}
	s.store.Completed(s.meta.ConfigurationIndex, s.meta.Configuration)
	return nil
}

// Cancel discards the snapshot. It also deletes the unfinished files, which the Raft library would leave behind after a disk error.
func (s *snapshotSink) Cancel() error {
	s.done = true
	return errors.Join(s.SnapshotSink.Cancel(), s.discard(filepath.Join(s.store.dir, s.meta.ID+UnfinishedSnapshot)))
}

func (s *snapshotSink) discard(dir string) error {
	if err := os.RemoveAll(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// restore decodes the coordination state that a snapshot contains.
func (s *Snapshots) restore(found foundSnapshot) (*fsm.State, error) {
	if found.Err != nil {
		return nil, found.Err
	}
	_, r, err := s.Open(found.Meta.ID)
	if err != nil {
		return nil, err
	}
	state, err := ReadSnapshot(r)
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("snapshot %s: %w", found.Meta.ID, err)
	}
	return state, nil
}

// ReadSnapshot decodes a snapshot, reading no more than the permitted size.
func ReadSnapshot(r io.Reader) (*fsm.State, error) {
	b, err := io.ReadAll(io.LimitReader(r, fsm.MaxSnapshot+1))
	if err != nil {
		return nil, err
	}
	if len(b) > fsm.MaxSnapshot {
		return nil, fmt.Errorf("%w of %d bytes", errSnapshotTooLarge, fsm.MaxSnapshot)
	}
	return fsm.DecodeSnapshot(b)
}
