// This file finds the commits, new tablespaces and our notes in the log. It reads only the headers of pages and
// records, which are the same from PostgreSQL 9.5 on. PostgreSQL checks the rest when it replays them.

package pglog

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"
)

// These sizes and numbers are those of PostgreSQL's xlog_internal.h, xlogrecord.h and rmgrlist.h.
const (
	pageSize                    = 8192
	shortHeader, longHeader     = 24, 40
	continuesRecord, isLongPage = 1, 2

	recordHeader                     = 24
	ofLog, ofTransaction, ofMessage  = 0, 1, 21
	ofTablespace, createInfo         = 5, 0x00
	switchInfo                       = 0x40
	commitInfo, commitPreparedInfo   = 0x00, 0x30
	prepareInfo                      = 0x10
	shortData, longData, origin, top = 255, 254, 253, 252
	messageHeader                    = 24

	// keptBytes is how much of a record is read. A note fits into it, and so does the path of a tablespace.
	keptBytes = 1100
	// keptOfTransaction is that for the end of a transaction, which lists its savepoints and files.
	keptOfTransaction = 64 << 20
)

var (
	// headerLengths has the length of each header that may precede a record's main data.
	headerLengths = [256]int{shortData: 2, longData: 5, origin: 3, top: 5}

	order = binary.LittleEndian
	epoch = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
)

// record is one entry of the log.
type record struct {
	start, end Position
	head       []byte // its first bytes, at least recordHeader
}

func (r record) previous() Position { return Position(order.Uint64(r.head[8:])) }
func (r record) info() byte         { return r.head[16] }
func (r record) manager() byte      { return r.head[17] }

// keep adds the next bytes of a record to its head, as far as they are needed.
func (r *record) keep(next []byte, keepsRows bool) {
	n := min(len(next), max(0, keptBytes-len(r.head)))
	r.head = append(r.head, next[:n]...)
	if n == len(next) || len(r.head) >= keptOfTransaction {
		return
	}
	if r.manager() == ofTransaction || keepsRows && (r.manager() == ofHeap || r.manager() == ofHeap2) {
		r.head = append(r.head, next[n:]...)
	}
}

// data returns the start of the main data of a record that refers to no block.
func (r record) data() []byte {
	for rest := r.head[recordHeader:]; len(rest) > 0; {
		length := headerLengths[rest[0]]
		if length == 0 || length > len(rest) {
			break
		}
		if rest[0] >= longData {
			return rest[length:]
		}
		rest = rest[length:]
	}
	return nil
}

// commit returns the time of a commit, and false for any other record.
func (r record) commit() (time.Time, bool) {
	operation := r.info() & 0x70
	if r.manager() != ofTransaction || operation != commitInfo && operation != commitPreparedInfo {
		return time.Time{}, false
	}
	data := r.data()
	if len(data) < 8 {
		return time.Time{}, false
	}
	return epoch.Add(time.Duration(order.Uint64(data)) * time.Microsecond), true
}

// isPrepare reports whether a record prepares a transaction.
func (r record) isPrepare() bool { return r.manager() == ofTransaction && r.info()&0x70 == prepareInfo }

// note returns the text of a record that [Server.Mark] has written, and "" for any other.
func (r record) note() string {
	if r.manager() != ofMessage {
		return ""
	}
	data := r.data()
	text, isOurs := bytes.CutPrefix(data[min(len(data), messageHeader):], []byte(notePrefix+"\x00"))
	if !isOurs {
		return ""
	}
	return string(text)
}

// tablespace returns the folder of a tablespace that a record creates, and "" for any other record.
func (r record) tablespace() string {
	const oidBytes = 4
	if r.manager() != ofTablespace || r.info()&0xF0 != createInfo {
		return ""
	}
	data := r.data()
	folder, _, _ := bytes.Cut(data[min(len(data), oidBytes):], []byte{0})
	return string(folder)
}

// scanner splits consecutive segments into records.
type scanner struct {
	visit     func(record)
	keepsRows bool // whether the records of tables are read whole

	current record // its start is 0 if it began before the first segment
	missing int    // the bytes that current still lacks
	last    Position
	magic   uint16 // tells the version of the last page
}

// scan reads the segment that begins at a position. Only the last one may be incomplete.
func (s *scanner) scan(start Position, segment []byte) error {
	for offset := 0; offset+shortHeader <= len(segment); offset += pageSize {
		switched, err := s.scanPage(start+Position(offset), segment[offset:min(len(segment), offset+pageSize)])
		if err != nil || switched {
			return err
		}
	}
	return nil
}

// scanPage reports whether the rest of the segment is unused.
func (s *scanner) scanPage(start Position, page []byte) (switched bool, err error) {
	flags, at := order.Uint16(page[2:]), shortHeader
	if Position(order.Uint64(page[8:])) != start {
		return false, fmt.Errorf("%w: it has another page at %s", ErrDamaged, start)
	}
	if s.magic = order.Uint16(page); flags&isLongPage != 0 {
		at = longHeader
	}
	if flags&continuesRecord == 0 { // A crash may have left the last record unfinished.
		s.missing = 0
	} else if s.missing == 0 {
		s.current.start, s.missing = 0, int(order.Uint32(page[16:]))
	}
	for at < len(page) {
		if s.missing == 0 {
			if len(page)-at < 4 {
				break
			}
			s.current.start, s.current.head = start+Position(at), s.current.head[:0]
			if s.missing = int(order.Uint32(page[at:])); s.missing < recordHeader {
				return false, fmt.Errorf("%w: it has no record at %s", ErrDamaged, s.current.start)
			}
		}
		n := min(s.missing, len(page)-at)
		s.current.keep(page[at:at+n], s.keepsRows)
		s.missing -= n
		at = (at + n + 7) &^ 7
		if s.missing > 0 || s.current.start == 0 {
			continue
		}
		if s.last != 0 && s.current.previous() != s.last {
			return false, fmt.Errorf("%w: the record at %s does not follow the one before it", ErrDamaged,
				s.current.start)
		}
		s.last, s.current.end = s.current.start, start+Position(at)
		s.visit(s.current)
		if s.current.manager() == ofLog && s.current.info()&0xF0 == switchInfo {
			return true, nil
		}
	}
	return false, nil
}
