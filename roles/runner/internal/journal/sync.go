// This file appends to the journal with group commit, so that entries that wait at the same time share one sync.

package journal

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster/trace"
)

// Write appends one entry. If sync is set, it waits until the entry is durable.
func (j *Journal) Write(e Entry, sync bool) error {
	n, err := j.Append(e)
	if err != nil || !sync {
		return err
	}
	return j.AwaitDurable(n)
}

// Append writes one entry without a sync, and returns its number for AwaitDurable.
func (j *Journal) Append(e Entry) (n uint64, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.broken != nil {
		return 0, j.broken
	}
	now := time.Now()
	e.Mono, e.Wall = trace.Mono(now), now.UTC()
	line, err := EncodeLine(e)
	if err == nil {
		_, err = j.starts.Write(line)
	}
	if err != nil {
		j.broken = fmt.Errorf("agent journal: %w", err)
		return 0, j.broken
	}
	j.written++
	j.note(e)
	if err := j.compact(); err != nil {
		j.broken = err
	}
	return j.written, j.broken
}

// AwaitDurable waits until entry n is on disk, which requires a successful sync that began after the entry was
// written. Callers share syncs: the first one that finds no sync in progress runs one for all entries written so far.
func (j *Journal) AwaitDurable(n uint64) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for j.durable < n {
		switch {
		case j.broken != nil:
			return j.broken
		case j.syncing:
			j.synced.Wait()
		default:
			j.syncWritten()
		}
	}
	return nil
}

// syncWritten makes the entries written so far durable. It releases j.mu meanwhile, so that appends continue.
func (j *Journal) syncWritten() {
	f, upTo := j.starts, j.written
	j.syncing = true
	j.mu.Unlock()
	err := j.SyncFile(f)
	j.mu.Lock()
	j.syncing = false
	switch {
	case j.durable >= upTo: // Ignore an error here: a compaction has closed the file, but only after it made a durable copy of the entries.
	case err == nil:
		j.durable = upTo
	case j.broken == nil:
		// Never retry a failed fsync. The kernel may have dropped the unwritten pages, so a second fsync could succeed although the data is lost.
		j.broken = fmt.Errorf("agent journal: %w", err)
	}
	j.synced.Broadcast()
}
