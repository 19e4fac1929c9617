// Package journal keeps, across restarts, the highest epoch that an agent has seen and every lease that it has started.
package journal

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster/seal"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// StartsFile is the name of the journal in the agent's directory. Each line is an Entry in JSON with a checksum. A
// restarted agent reads it, and so do the tests' checkers.
const StartsFile = "starts.jsonl"

// OldStartsFile holds the contents that StartsFile had before the last compaction. The agent never
// reads it; it is kept for debugging and for checking tools.
const OldStartsFile = "starts.old.jsonl"

// maxEntry limits a line of StartsFile, in bytes, so that a damaged file cannot exhaust memory. No
// real entry comes near it.
const maxEntry = 1 << 20

// defaultJournalLimit is the default limit on the number of journal entries. That many take about 15 MB.
const defaultJournalLimit = 50_000

const (
	highWaterFile = "highwater.json"
	lockFile      = "lock"
)

// EntryKind says what an Entry records.
type EntryKind string

// These are the kinds of entry. Dispatch records that an offer was accepted. Start is synced just before the job is executed. Finish records that the
// execution has ended. Close records that a daemon has acknowledged or refused the result, so that it is no longer needed.
const (
	EntryDispatch EntryKind = "dispatch"
	EntryStart    EntryKind = "start"
	EntryFinish   EntryKind = "finish"
	EntryClose    EntryKind = "close"
)

// Entry is one line of StartsFile.
type Entry struct {
	What       EntryKind      `json:"what"`
	Lease      string         `json:"lease"`
	Job        string         `json:"job,omitempty"`
	Attempt    int            `json:"attempt,omitempty"`
	Epoch      fsm.Epoch      `json:"epoch,omitempty"` // the offer's epoch, which may differ from the lease's
	Generation fsm.Generation `json:"generation,omitempty"`
	Mono       int64          `json:"mono_ns"` // CLOCK_MONOTONIC based: comparable between processes of one machine
	Wall       time.Time      `json:"wall"`
	Outcome    model.Outcome  `json:"outcome,omitempty"` // set only for Finish; empty if the lease was released
	ExitCode   *int           `json:"exit_code,omitempty"`
	Duration   time.Duration  `json:"duration_ns,omitempty"`
	Reason     string         `json:"reason,omitempty"`
	LogBytes   int64          `json:"log_bytes,omitempty"`
}

// Watermark is the highest generation and epoch seen for one role.
type Watermark struct {
	Generation fsm.Generation `json:"generation"`
	Epoch      fsm.Epoch      `json:"epoch"`
}

func (m Watermark) below(o Watermark) bool {
	return m.Generation < o.Generation || m.Generation == o.Generation && m.Epoch < o.Epoch
}

// closedLease holds the last two journal entries of a closed lease. The finish entry has the length of its log.
type closedLease struct{ finish, close Entry }

// Journal is an agent's durable record of epochs and started leases. It is safe for concurrent use, but only one process can have it open.
type Journal struct {
	dir string
	// SyncFile makes the file durable. A test may replace it before the first entry.
	SyncFile func(*os.File) error

	mu      sync.Mutex
	lock    *os.File
	starts  *os.File
	high    map[fsm.Role]Watermark
	started map[string]bool // started holds the leases that this agent has started, for as long as a daemon could offer them again.
	open    map[string]Entry
	unsent  map[string]closedLease // closed leases whose log is still on disk
	limit   int                    // the configured maximum number of entries
	entries int                    // the number of entries in the file
	next    int                    // the number of entries that triggers the next compaction
	// broken is the first write error. Nothing more is written after it, because a partial line is tolerated only at the end of the file.
	broken error

	written uint64    // entries that this process has appended
	durable uint64    // the number of appended entries that are synced to disk
	syncing bool      // whether a sync is in progress; mu is not held during a sync
	synced  sync.Cond // signalled when a sync finishes
}

// Open locks the directory and reads what the previous process left. For every started lease
// that was not closed, open holds its Finish entry, or else its Start entry.
//
// If there are more than limit entries (0: the default), or entries without a checksum, closed leases
// whose log is gone are archived. Forgetting them is safe: the database has ended or released a closed
// lease, so a stale offer of it is never granted.
func Open(dir string, limit int) (*Journal, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("agent directory: %w", err)
	}
	if limit <= 0 {
		limit = defaultJournalLimit
	}
	j := &Journal{
		dir: dir, limit: limit, next: limit, high: map[fsm.Role]Watermark{}, started: map[string]bool{},
		open: map[string]Entry{}, unsent: map[string]closedLease{},
	}
	j.SyncFile, j.synced.L = (*os.File).Sync, &j.mu
	var err error
	// Lock the directory, to be sure that the previous agent process has exited. This process is about to give up that process's leases.
	if j.lock, err = os.OpenFile(filepath.Join(dir, lockFile), os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		return nil, fmt.Errorf("agent directory: %w", err)
	}
	if err := syscall.Flock(int(j.lock.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = j.lock.Close()
		return nil, fmt.Errorf("agent directory %s is in use by another agent process: %w", dir, err)
	}
	hasChecksum, err := j.readHigh()
	if err == nil { // readStarts modifies the journal, by truncating an incomplete last line. So call it only if the earlier checks have passed.
		err = j.readStarts()
	}
	if err != nil {
		_ = j.lock.Close()
		return nil, err
	}
	if err := j.openStarts(); err != nil {
		_ = j.lock.Close()
		return nil, err
	}
	err = j.compact()
	if err == nil && !hasChecksum { // Forgeyard versions before 0.1.0 wrote the watermarks without a checksum. Add one, so that damage is detected.
		err = j.writeHigh()
	}
	if err != nil {
		return nil, errors.Join(err, j.Close())
	}
	return j, nil
}

func (j *Journal) openStarts() error {
	f, err := os.OpenFile(filepath.Join(j.dir, StartsFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("agent journal: %w", err)
	}
	j.starts = f
	return nil
}

// compact atomically rewrites the journal with only the leases that are not closed or still have a
// local log.
func (j *Journal) compact() error {
	if j.entries <= j.next {
		return nil
	}
	needed := slices.Collect(maps.Values(j.open))
	for _, closed := range j.unsent {
		needed = append(needed, closed.finish, closed.close)
	}
	var kept []byte
	for _, e := range needed {
		line, err := EncodeLine(e)
		if err != nil {
			return fmt.Errorf("agent journal: %w", err)
		}
		kept = append(kept, line...)
	}
	path, aside := filepath.Join(j.dir, StartsFile), filepath.Join(j.dir, OldStartsFile)
	if err := os.Remove(aside); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("agent journal: %w", err)
	}
	if err := errors.Join(os.Link(path, aside), atomicfile.WriteOwned(path, kept), j.starts.Close()); err != nil {
		return fmt.Errorf("agent journal: %w", err)
	}
	j.durable = j.written
	j.started = make(map[string]bool, len(j.open))
	for lease := range j.open {
		j.started[lease] = true
	}
	j.entries, j.next = len(needed), max(j.limit, 2*len(needed))
	return j.openStarts()
}

// Failed returns the error that broke the journal, if one did.
func (j *Journal) Failed() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.broken
}

// Close closes the journal, and unlocks the directory.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return errors.Join(j.starts.Close(), j.lock.Close())
}

// readHigh reads the file of the highest epochs that the agent has seen, and reports whether the file has a checksum.
func (j *Journal) readHigh() (hasChecksum bool, err error) {
	path := filepath.Join(j.dir, highWaterFile)
	b, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, fmt.Errorf("read the agent's record of the highest epochs: %w", err)
	}
	line, hasChecksum, err := seal.Open(b)
	if err == nil {
		err = json.Unmarshal(line, &j.high)
	}
	if err == nil && j.high == nil { // The file contained JSON's null.
		err = errors.New("the file contains no epochs")
	}
	if err != nil {
		return hasChecksum, ErrDirDamaged.Wrap(err, "the agent's record of the highest epochs, %s, is damaged", path)
	}
	return hasChecksum, nil
}

func (j *Journal) readStarts() error {
	f, err := os.OpenFile(filepath.Join(j.dir, StartsFile), os.O_RDWR, 0o600)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("agent journal: %w", err)
	}
	defer f.Close()
	var whole int64
	anySealed, anyPlain := false, false
	for r := bufio.NewReaderSize(f, maxEntry); ; {
		line, err := r.ReadSlice('\n')
		if errors.Is(err, io.EOF) {
			// Drop a last line that has no newline. A crash interrupted it before it was synced, so nothing depends on it.
			if err := f.Truncate(whole); err != nil {
				return fmt.Errorf("agent journal: %w", err)
			}
			if anyPlain {
				j.next = 0 // Force a compaction, which adds the checksums.
			}
			return nil
		}
		if errors.Is(err, bufio.ErrBufferFull) {
			return ErrDirDamaged.Because("the agent's journal %s is damaged at byte %d: the entry is longer than %d bytes",
				f.Name(), whole, maxEntry)
		}
		if err != nil {
			return fmt.Errorf("agent journal: %w", err)
		}
		e, hasChecksum, err := decodeLine(line[:len(line)-1])
		if err == nil && anySealed && !hasChecksum {
			err = errNoChecksum
		}
		if err != nil {
			return ErrDirDamaged.Wrap(err, "the agent's journal %s is damaged at byte %d", f.Name(), whole)
		}
		anySealed, anyPlain = anySealed || hasChecksum, anyPlain || !hasChecksum
		whole += int64(len(line))
		j.note(e)
	}
}

func (j *Journal) note(e Entry) {
	j.entries++
	switch e.What {
	case EntryStart, EntryFinish:
		j.started[e.Lease] = true
		j.open[e.Lease] = e
	case EntryClose:
		if finish := j.open[e.Lease]; finish.LogBytes > 0 {
			if _, err := os.Stat(spool.Path(j.dir, e.Lease)); !errors.Is(err, os.ErrNotExist) {
				j.unsent[e.Lease] = closedLease{finish, e}
			}
		}
		delete(j.open, e.Lease)
	}
}

// Unclosed returns the last entry of every lease that was started and not closed, by lease.
func (j *Journal) Unclosed() map[string]Entry {
	j.mu.Lock()
	defer j.mu.Unlock()
	return maps.Clone(j.open)
}

// LogBytes returns the final size of a lease's job log, if the agent still has that log on disk. It returns 0 if the log is unfinished.
func (j *Journal) LogBytes(lease string) int64 {
	j.mu.Lock()
	defer j.mu.Unlock()
	return max(j.open[lease].LogBytes, j.unsent[lease].finish.LogBytes)
}

// ForgetLog records that a lease's log file was removed, so that the next compaction may archive the lease.
func (j *Journal) ForgetLog(lease string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.unsent, lease)
}

// HasStarted reports whether the lease was ever started, either by this agent process or by an earlier one that used the same journal.
func (j *Journal) HasStarted(lease string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.started[lease]
}

// Admit reports whether an offer's generation and epoch are at least the highest seen for the role. If they are higher, it
// first stores them durably. newGeneration reports whether the generation rose.
func (j *Journal) Admit(role fsm.Role, m Watermark) (ok, newGeneration bool, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	high := j.high[role]
	if m.below(high) {
		return false, false, nil
	}
	if high.below(m) {
		j.high[role] = m
		if err := j.writeHigh(); err != nil {
			j.high[role] = high
			return false, false, err
		}
	}
	return true, m.Generation > high.Generation, nil
}

func (j *Journal) writeHigh() error {
	b, err := json.Marshal(j.high)
	if err != nil {
		return fmt.Errorf("read the agent's record of the highest epochs: %w", err)
	}
	if err := atomicfile.WriteOwned(filepath.Join(j.dir, highWaterFile), seal.Add(b)); err != nil {
		return fmt.Errorf("read the agent's record of the highest epochs: %w", err)
	}
	return nil
}
