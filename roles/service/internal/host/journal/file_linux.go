// This file stores the changed blocks of a file, and decides when they make a version that a moment may have.

package journal

import (
	"bytes"
	"errors"
	"hash/maphash"
	"io"
	"os"
	"reflect"
	"time"
)

const (
	// blockSize is the unit in which an ordinary file is compared. chunkSize is how much is read at once.
	blockSize, chunkSize = 32 << 10, 256 << 10
	// largeFile is the size from which a file waits for the smaller ones.
	largeFile = 1 << 20
	// quiet is how long a file must have been unchanged, unless it only grows.
	quiet = 50 * time.Millisecond
	// tinyFile is the size up to which one write and one read do not overlap.
	tinyFile = 4096
	// A file of which more than a block is overwritten more than freeRewrites times in a row counts as a cache.
	freeRewrites = 3
)

var (
	errUnfinished = errors.New("the round is full")
	errLater      = errors.New("it waits for its turn")
	errChanging   = errors.New("it changes while it is read")
)

// file is the state of a regular file that has changed since the recorder's start.
type file struct {
	id uint64
	// hashes has one for each block as the journal has it, including the writes that have not taken effect. An unknown
	// block has 0. Nothing is known while block is 0.
	hashes []uint64
	block  int64
	// known is the size that the hashes cover, and reached the highest that they have ever covered.
	known, reached int64

	// These describe the version that the moments have.
	stored     stamp
	attributes *attributes

	isWhole   bool // the next version replaces that one
	isAside   bool // it has been taken from its old path
	isPending bool // there are writes that have not taken effect
	isWritten bool // the file may differ from it, even if its size and time do not
	isOwed    bool // an order waits for the next version

	// A pass reads the file once, which may take several rounds.
	cursor int64
	pass   pass

	since          time.Time // the oldest change that is not stored follows this time
	dueAt, triedAt time.Time
	rest           time.Duration // the pause between two passes, if that is longer than a round
	rewrites       int
	rewrittenAt    time.Time
	failures       int
	cause          error // of the last failure

	database *database // nil unless it is SQLite
}

type pass struct {
	status
	seen                 time.Time // recorder.seen at its start
	isQuiet, followsPass bool
	overwritten          int64 // the bytes that differ from those of the last pass, without appended ones
	work                 time.Duration
}

func (n *node) isLarge() bool { return n.stamp.size >= largeFile }

// soil notes that a file must be stored.
func (r *recorder) soil(n *node, isWritten bool) {
	if n.file == nil {
		n.file = &file{id: r.newID(), stored: n.stamp}
	}
	if !r.dirty[n] {
		r.dirty[n], n.file.since = true, r.seen
	}
	n.touched, n.file.isWritten = true, n.file.isWritten || isWritten
}

// reset makes the next version of a file independent of all that the journal has of it.
func (r *recorder) reset(f *file) {
	f.id, f.hashes, f.block, f.known, f.reached = r.newID(), nil, 0, 0, 0
	f.isWhole, f.isAside, f.isPending = true, false, false
	f.interrupt()
}

// interrupt forgets what was read of a file that has been replaced.
func (f *file) interrupt() {
	if f.cursor, f.pass = 0, (pass{}); f.database != nil {
		f.database = &database{scanAt: f.database.scanAt}
	}
}

// store adds a dirty file to the round. It returns nil once the round has a version that is not older than the last
// order.
func (r *recorder) store(n *node) error {
	source, s, err := n.open()
	if err != nil {
		return err
	}
	defer source.Close()
	f := n.file
	if !f.isWritten && !f.isWhole && !f.isPending && s.size == f.stored.size && s.modified == f.stored.modified {
		r.commit(n, source, s, s.size, false)
		return nil
	}
	block, pageSize := int64(blockSize), pageSizeOf(source)
	if pageSize > 0 {
		block = min(pageSize, databaseBlock)
	}
	if f.block != block {
		r.reset(f)
		f.block, f.database = block, nil
	}
	if pageSize > 0 {
		return r.storeDatabase(n, source)
	}
	if err := r.readPass(f, source, s); err != nil {
		return err
	}
	p := f.pass
	f.cursor, f.pass = 0, pass{followsPass: true}
	f.cut(p.size)
	now, err := stat(source, "")
	isUnchanged := err == nil && now.stamp == p.stamp
	isVersion := isUnchanged && (p.isQuiet || 0 < p.size && p.size <= tinyFile) ||
		p.followsPass && p.overwritten == 0 && (isUnchanged || now.size > p.size)
	f.pace(p)
	if !isVersion {
		return errChanging
	}
	if err := r.checkManifest(n, source); err != nil {
		return err
	}
	r.commit(n, source, p.status, p.size, !isUnchanged || !p.isQuiet)
	if f.since = p.seen; !isUnchanged && p.seen.Before(r.orderedAt) {
		return errLater
	}
	return nil
}

// readPass continues a pass, and returns nil at its end.
func (r *recorder) readPass(f *file, source *os.File, s status) error {
	if f.cursor == 0 {
		f.pass = pass{status: s, seen: r.seen, isQuiet: s.age() >= quiet, followsPass: f.pass.followsPass}
		f.pass.overwritten = max(0, f.known-s.size)
	}
	began := time.Now()
	defer func() { f.pass.work += time.Since(began) }()
	for first := f.cursor; f.cursor < f.pass.size; {
		if f.cursor > first && f.pass.size >= largeFile && r.isFull() {
			return errUnfinished
		}
		chunk := r.buffer[:min(chunkSize, f.pass.size-f.cursor)]
		if _, err := source.ReadAt(chunk, f.cursor); err != nil {
			if f.interrupt(); errors.Is(err, io.EOF) {
				return errChanging
			}
			return err
		}
		f.pass.overwritten += r.put(f, f.cursor, chunk)
		f.cursor += int64(len(chunk))
	}
	return nil
}

// pace delays the next pass of a file that takes long to read, or that is rewritten again and again.
func (f *file) pace(p pass) {
	now := time.Now()
	if now.Sub(f.rewrittenAt) > 2*f.rest+time.Minute {
		f.rewrites = 0
	}
	if p.overwritten > blockSize {
		f.rewrites, f.rewrittenAt = f.rewrites+1, now
	}
	f.setRest(max(restFactor*p.work, time.Second<<min(max(0, f.rewrites-freeRewrites), 10)))
	f.dueAt = now.Add(f.rest)
}

func (f *file) setRest(rest time.Duration) {
	if f.rest = min(rest, longestRest); rest <= time.Second {
		f.rest = 0
	}
}

func (r *recorder) hash(block []byte) uint64 { return maphash.Bytes(r.seed, block) | 1 }

var zeros [blockSize]byte

// put adds the blocks of some data that the journal lacks. The offset is that of a block. It returns how many bytes
// differ from known ones.
func (r *recorder) put(f *file, offset int64, data []byte) (overwritten int64) {
	end := offset + int64(len(data))
	if count := int((end + f.block - 1) / f.block); count > len(f.hashes) {
		f.hashes = append(f.hashes, make([]uint64, count-len(f.hashes))...)
	}
	from, to := offset, offset // the changed bytes that are not added yet
	flush := func() {
		if from < to {
			r.out.add(record{Op: opWrite, ID: f.id, Offset: from}, data[from-offset:to-offset])
			f.isPending = true
		}
	}
	for at := offset; at < end; at += f.block {
		block, last := data[at-offset:min(at+f.block, end)-offset], &f.hashes[at/f.block]
		before, size, start := *last, int64(len(block)), at
		*last = r.hash(block)
		switch old := f.known - at; {
		case *last == before, f.isWhole && at >= f.reached && bytes.Equal(block, zeros[:size]):
			continue
		case 0 < old && old < size && r.hash(block[:old]) == before:
			start += old
		case old > 0:
			overwritten += min(old, size)
		}
		if start > to {
			flush()
			from = start
		}
		to = at + size
	}
	flush()
	f.known, f.reached = max(f.known, end), max(f.reached, end)
	return overwritten
}

// cut forgets the blocks beyond a size.
func (f *file) cut(size int64) {
	f.hashes, f.known = f.hashes[:min(int64(len(f.hashes)), (size+f.block-1)/f.block)], size
}

// commit lets the writes of a file take effect. `staysDirty` is true if the file may have changed since.
func (r *recorder) commit(n *node, source *os.File, s status, size int64, staysDirty bool) {
	f, a := n.file, s.attributes(source)
	if f.isPending || f.isWhole || f.isAside || size != f.stored.size || !reflect.DeepEqual(a, f.attributes) {
		r.out.add(record{
			Op: opFile, Path: name(n.path()), ID: f.id, Size: size, Whole: f.isWhole, SQLite: f.database != nil,
			Attributes: a,
		}, nil)
	}
	n.stamp, f.stored, f.stored.size, f.attributes = s.stamp, s.stamp, size, a
	f.isPending, f.isWhole, f.isAside, f.isWritten, f.cause = false, false, false, staysDirty, nil
	if f.since = r.seen; !staysDirty {
		delete(r.dirty, n)
	}
}
