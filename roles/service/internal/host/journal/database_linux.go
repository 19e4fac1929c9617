// This file stores the changed pages of an SQLite database, so that each version has exactly a prefix of its commits.
// It writes nothing into the database or its sidecars, and takes only the locks of a reader.
//
// While it has missed no frame of the WAL, it reads only the new ones. Otherwise it scans the file, with the WAL laid
// over it. A scan is valid if the file has not changed meanwhile, and the locks only help it to succeed.

package journal

import (
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// databaseBlock is the unit in which pages are compared. A changed row leaves most of its page as it was.
	databaseBlock = 1024
	// maxVersion limits the changed bytes of one attempt, which are held in memory. More is stored ahead, without
	// locks.
	maxVersion = 64 << 20
	// lockPatience is how long a scan waits for a writer.
	lockPatience = 200 * time.Millisecond

	// These are the bytes that SQLite locks in a database, and in its -shm.
	reservedByte, sharedFirst, sharedSize = 1<<30 + 1, 1<<30 + 2, 510
	backfillByte, connectedByte           = 123, 128
)

var (
	errLocked  = errors.New("a writer keeps it locked")
	errCrashed = errors.New("a transaction was interrupted, and nobody has opened it since")
)

// database says which state of a database the hashes of its file have.
type database struct {
	// position is the end of the frames that they include. If it is zero, they may be those of the file alone, as it
	// was at the stamp `plain`.
	position walPosition
	plain    stamp
	scanAt   time.Time
	ahead    pages // what is being stored ahead
}

// pageSizeOf returns 0 unless a file begins like a database.
func pageSizeOf(f *os.File) int64 {
	const magic = "SQLite format 3\x00"
	var header [len(magic) + 2]byte
	if _, err := f.ReadAt(header[:], 0); err != nil || string(header[:len(magic)]) != magic {
		return 0
	}
	size := int64(binary.BigEndian.Uint16(header[len(magic):]))
	if size == 1 {
		size = 1 << 16
	}
	if !isPageSize(size) {
		return 0
	}
	return size
}

func isPageSize(size int64) bool { return 512 <= size && size <= 1<<16 && size&(size-1) == 0 }

// opened is a database with the folder of its sidecars.
type opened struct {
	*node
	main, dir *os.File
}

// sidecar returns nil if the database has no such file.
func (db opened) sidecar(suffix string) (*os.File, error) {
	f, err := openEntry(db.dir, db.name+suffix)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return f, err
}

func (r *recorder) storeDatabase(n *node, source *os.File) error {
	dir, _, err := n.parent.open()
	if err != nil {
		return err
	}
	defer dir.Close()
	db, f := opened{n, source, dir}, n.file
	if f.database == nil {
		f.database = new(database)
	}
	if f.cursor > 0 || f.known == 0 && n.isLarge() {
		if err := r.storeAhead(db); err != nil {
			return err
		}
	} else if err := r.follow(db); !errors.Is(err, errChanging) {
		return err
	} else if r.began.Before(f.database.scanAt) && !f.isOwed {
		return errLater
	}
	began := time.Now()
	if err = r.scan(db, false); errors.Is(err, errChanging) || errors.Is(err, errLocked) {
		err = r.scan(db, true)
	}
	f.setRest(restFactor * time.Since(began))
	f.database.scanAt = began.Add(f.rest)
	return err
}

// follow stores the frames since the last version. It returns errChanging if only a scan can tell what has changed.
func (r *recorder) follow(db opened) error {
	d := db.file.database
	w, err := openWAL(db)
	if err != nil {
		return err
	}
	defer w.close()
	from, plain := d.position, d.plain
	s, err := stat(db.main, "")
	if err != nil || from.end == 0 && s.stamp != plain {
		return errChanging
	}
	changed, isComplete := w.read(from, db.file.known)
	if !isComplete {
		return errChanging
	}
	d.position, d.plain = walPosition{}, stamp{}
	limit := r.out.Len() + maxVersion
	for _, offset := range slices.Sorted(maps.Keys(changed.frames)) {
		page := r.buffer[:changed.pageSize]
		if offset >= changed.size {
			break
		}
		if _, err := w.ReadAt(page, changed.frames[offset]); err != nil || r.out.Len() > limit {
			return errChanging
		}
		r.put(db.file, offset, page)
	}
	// Without a position, a checkpoint might have moved frames into the file that this WAL no longer has.
	if s, err = stat(db.main, ""); err != nil || from.end == 0 && s.stamp != plain || !w.isIntact(from) {
		return errChanging
	}
	r.commitDatabase(db, s, changed, plain)
	if changed.position.end != 0 {
		db.file.rest = 0
	}
	return nil
}

// scan compares all pages. If `blocksWriters` is true, those of a database with a rollback journal wait meanwhile.
func (r *recorder) scan(db opened, blocksWriters bool) error {
	f := db.file
	f.database.position, f.database.plain = walPosition{}, stamp{}
	unlock, err := db.lock(blocksWriters)
	defer unlock()
	if err != nil {
		return err
	}
	before, err := stat(db.main, "")
	if err != nil {
		return err
	}
	time.Sleep(tick - before.age())
	if err := db.checkIdle(); err != nil {
		return err
	}
	w, err := openWAL(db)
	if err != nil {
		return err
	}
	defer w.close()
	all, _ := w.read(walPosition{}, before.size)
	isValid := func() bool {
		now, err := stat(db.main, "")
		return err == nil && now.stamp == before.stamp
	}
	for offset, limit := int64(0), r.out.Len()+maxVersion; offset < all.size && isValid(); offset += chunkSize {
		if r.out.Len() > limit {
			f.cursor, f.database.ahead = offset, all
			return errUnfinished
		}
		if err := r.putChunk(db, w, all, offset); err != nil {
			return err
		}
	}
	if !isValid() || !w.isIntact(walPosition{}) {
		return errChanging
	}
	r.commitDatabase(db, before, all, before.stamp)
	return nil
}

// storeAhead stores the rest of a database as it finds it, so that the next scan has little to add.
func (r *recorder) storeAhead(db opened) error {
	f := db.file
	w, err := openWAL(db)
	if err != nil {
		return err
	}
	defer w.close()
	if f.cursor == 0 {
		f.database.ahead, _ = w.read(walPosition{}, db.stamp.size)
	}
	for first := f.cursor; f.cursor < f.database.ahead.size; f.cursor += chunkSize {
		if f.cursor > first && r.isFull() {
			return errUnfinished
		}
		if err := r.putChunk(db, w, f.database.ahead, f.cursor); err != nil {
			return err
		}
	}
	f.cursor, f.database.ahead = 0, pages{}
	return nil
}

func (r *recorder) putChunk(db opened, w wal, p pages, offset int64) error {
	chunk := r.buffer[:min(chunkSize, p.size-offset)]
	size, err := db.main.ReadAt(chunk, offset)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	clear(chunk[size:]) // Only the WAL has the newest pages.
	for at := int64(0); len(p.frames) > 0 && w.File != nil && at < int64(len(chunk)); at += p.pageSize {
		if frame, found := p.frames[offset+at]; found {
			if _, err := w.ReadAt(chunk[at:at+p.pageSize], frame); err != nil && !errors.Is(err, io.EOF) {
				return err
			}
		}
	}
	r.put(db.file, offset, chunk)
	return nil
}

// commitDatabase ends a version. `plain` is the stamp of the file if the version has no frame.
func (r *recorder) commitDatabase(db opened, s status, p pages, plain stamp) {
	if db.file.database.position = p.position; p.position.end == 0 {
		db.file.database.plain = plain
	}
	db.file.cut(p.size)
	r.commit(db.node, db.main, s, p.size, p.hasMore)
}

// lock keeps checkpoints from changing the file, as a reader that does not use the WAL does. With `blocksWriters`, it
// also takes a reader's lock on the file. That is not the rule, because a writer without a busy timeout then fails.
func (db opened) lock(blocksWriters bool) (unlock func(), err error) {
	shm, err := db.sidecar("-shm")
	unlock = func() {
		_ = setLock(db.main, unix.F_UNLCK, sharedFirst, sharedSize) // Closing the file would release it too.
		_ = shm.Close()                                             // It may be nil.
	}
	if err == nil && blocksWriters {
		err = setLock(db.main, unix.F_RDLCK, sharedFirst, sharedSize)
	}
	if err == nil && shm != nil {
		err = setLock(shm, unix.F_RDLCK, backfillByte, 1)
	}
	return unlock, err
}

// checkIdle returns an error if the file may have a part of a transaction.
func (db opened) checkIdle() error {
	if isLocked(db.main, unix.F_RDLCK, sharedFirst, sharedSize) {
		return errLocked
	}
	journal, err := db.sidecar("-journal")
	if journal == nil {
		return err
	}
	defer journal.Close()
	var first [1]byte // It is 0 in a journal that is no longer needed.
	if _, _ = journal.ReadAt(first[:], 0); first[0] != 0 && !isLocked(db.main, unix.F_RDLCK, reservedByte, 1) {
		return errors.Join(errCrashed, errChanging)
	}
	return nil
}

// setLock uses a lock of the open file, which conflicts with SQLite's, and outlasts the closing of another descriptor.
func setLock(f *os.File, kind int16, start, length int64) error {
	for waited := time.Duration(0); waited < lockPatience; waited += time.Millisecond {
		err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: kind, Start: start, Len: length})
		if !errors.Is(err, unix.EAGAIN) {
			return err
		}
		time.Sleep(time.Millisecond)
	}
	return errLocked
}

// isLocked reports whether somebody else's lock conflicts with one of a kind.
func isLocked(f *os.File, kind int16, start, length int64) bool {
	lock := unix.Flock_t{Type: kind, Start: start, Len: length}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) != nil || lock.Type != unix.F_UNLCK
}
