// This file reads what a record of the WAL does to a table or a transaction. The layouts are those of PostgreSQL's
// xlogrecord.h, heapam_xlog.h, xact.h and standbydefs.h, from version 13 on.

package pglog

// These are the magic numbers of the first pages with another layout.
const magicOf15, magicOf18 = 0xD110, 0xD118

// File identifies the storage of a relation. TRUNCATE and a rewrite give the relation a new one.
type File struct {
	Database uint32 `json:"database"`
	Number   uint32 `json:"number"` // its relfilenode
}

// Operation is what a record does to a row.
type Operation byte

// These are the operations.
const (
	Insert Operation = iota + 1
	Delete
	Update
)

// fields reads the numbers of a record. Beyond its end they are 0.
type fields []byte

func (f *fields) take(n int) []byte {
	n = min(max(n, 0), len(*f))
	taken := (*f)[:n]
	*f = (*f)[n:]
	return taken
}

func (f *fields) byte() byte {
	if b := f.take(1); len(b) == 1 {
		return b[0]
	}
	return 0
}

func (f *fields) number() uint32 {
	if b := f.take(4); len(b) == 4 {
		return order.Uint32(b)
	}
	return 0
}

// list reads a count, and so many items of a size.
func (f *fields) list(size int) fields { return f.take(int(f.number()) * size) }

// file skips the tablespace, because the number is nearly always unique in its database.
func (f *fields) file() File {
	f.number()
	return File{f.number(), f.number()}
}

// skipImage skips the header of a page's image.
func (f *fields) skipImage(magic uint16) {
	const hasHole = 0x01
	isCompressed := byte(0x1C)
	if magic < magicOf15 {
		isCompressed = 0x02
	}
	f.take(4)
	if info := f.byte(); info&hasHole != 0 && info&isCompressed != 0 {
		f.take(2)
	}
}

func (r record) transaction() uint32 { return order.Uint32(r.head[4:]) }

// row returns the file in which a record changes one row, and 0 for any other record.
func (r record) row(magic uint16) (File, Operation) {
	const hasImage = 0x10
	operation := [8]Operation{0: Insert, 1: Delete, 2: Update, 4: Update}[r.info()>>4&7]
	block := fields(r.head[recordHeader:])
	if r.manager() != ofHeap || operation == 0 || block.byte() != 0 {
		return File{}, 0
	}
	flags := block.byte()
	if block.take(2); flags&hasImage != 0 {
		block.skipImage(magic)
	}
	return block.file(), operation
}

// ending is the end of a transaction.
type ending struct {
	transactions []uint32 // itself, and the savepoints that share its fate
	deleted      []File
}

// ending returns false unless a record is a commit or an abort.
func (r record) ending(magic uint16) (e ending, ok bool) {
	const abortInfo, abortPreparedInfo, hasInfo = 0x20, 0x40, 0x80
	const hasDatabase, hasSavepoints, hasFiles, hasInvalidations, isPrepared, hasStatistics = 1, 2, 4, 8, 16, 256
	switch r.info() & 0x70 {
	case commitInfo, commitPreparedInfo, abortInfo, abortPreparedInfo:
	default:
		return e, false
	}
	if r.manager() != ofTransaction {
		return e, false
	}
	e.transactions = []uint32{r.transaction()}
	if r.info()&hasInfo == 0 {
		return e, true
	}
	data := fields(r.data())
	data.take(8)
	parts := data.number()
	listOf := func(part uint32, size int) fields {
		if parts&part == 0 {
			return nil
		}
		return data.list(size)
	}
	if parts&hasDatabase != 0 {
		data.take(8)
	}
	for savepoints := listOf(hasSavepoints, 4); len(savepoints) > 0; {
		e.transactions = append(e.transactions, savepoints.number())
	}
	for files := listOf(hasFiles, 12); len(files) > 0; {
		e.deleted = append(e.deleted, files.file())
	}
	if magic < magicOf18 {
		listOf(hasStatistics, 12)
	} else {
		listOf(hasStatistics, 16)
	}
	if listOf(hasInvalidations, 16); parts&isPrepared != 0 {
		e.transactions[0] = data.number()
	}
	return e, true
}

// nextTransaction returns the first transaction that has not begun yet, or 0 if a record does not say.
func (r record) nextTransaction() uint32 {
	const ofStandby, runningInfo = 8, 0x10
	if r.manager() != ofStandby || r.info()&0xF0 != runningInfo {
		return 0
	}
	data := fields(r.data())
	data.take(12)
	return data.number()
}
