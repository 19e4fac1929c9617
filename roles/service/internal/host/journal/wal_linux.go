// This file reads the committed frames of SQLite's write-ahead log; see https://www.sqlite.org/fileformat2.html.

package journal

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"io"
	"maps"
	"math"
	"os"

	"golang.org/x/sys/unix"
)

const (
	walHeaderSize, frameHeaderSize = 32, 24
	walMagic                       = 0x377f0682 // its lowest bit is set if the checksums are big-endian
)

type walHeader [walHeaderSize]byte

func (h walHeader) pageSize() int64 { return int64(binary.BigEndian.Uint32(h[8:])) }
func (h walHeader) salt() []byte    { return h[16:24] }

// succeeds reports whether the WAL has begun again exactly once since it had another header.
func (h walHeader) succeeds(old walHeader) bool {
	return binary.BigEndian.Uint32(h.salt()) == binary.BigEndian.Uint32(old.salt())+1 && h.pageSize() == old.pageSize()
}

// checksum is that of all data so far, as the WAL stores it.
type checksum [8]byte

func (h walHeader) add(sum checksum, data []byte) checksum {
	a, b := binary.BigEndian.Uint32(sum[:]), binary.BigEndian.Uint32(sum[4:])
	for isBig := h[3]&1 != 0; len(data) >= 8; data = data[8:] {
		x, y := binary.LittleEndian.Uint32(data), binary.LittleEndian.Uint32(data[4:])
		if isBig {
			x, y = binary.BigEndian.Uint32(data), binary.BigEndian.Uint32(data[4:])
		}
		a += x + b
		b += y + a
	}
	return checksum(binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(sum[:0], a), b))
}

// walPosition is the end of a commit. It is zero before the first one.
type walPosition struct {
	header walHeader
	end    int64
	last   [frameHeaderSize]byte // the header of the commit's frame
}

// pages is what some commits have written.
type pages struct {
	frames   map[int64]int64 // the offset in the WAL of each page's last content, by its offset in the database
	pageSize int64
	size     int64 // of the database afterwards
	position walPosition
	hasMore  bool // a commit follows that its writer has not published yet
}

// wal is an open log. Its file is nil, and its header zero, if the database has none.
type wal struct {
	*os.File
	header walHeader
	// published is the end of the frames that readers see. A writer may be killed before it publishes its commit.
	published int64
}

func openWAL(db opened) (w wal, err error) {
	if w.File, err = db.sidecar("-wal"); w.File == nil {
		return w, err
	}
	w.header, w.published = w.readHeader(), math.MaxInt64
	shm, _ := db.sidecar("-shm") // Without it, the checksums decide, as they do when SQLite recovers.
	if shm == nil {
		return w, nil
	}
	defer shm.Close()
	var index [2][48]byte
	if binary.Read(shm, binary.NativeEndian, &index) == nil && index[0] == index[1] &&
		bytes.Equal(index[0][32:40], w.header.salt()) && isLocked(shm, unix.F_WRLCK, connectedByte, 1) {
		frames := int64(binary.NativeEndian.Uint32(index[0][16:]))
		w.published = walHeaderSize + frames*(frameHeaderSize+w.header.pageSize())
	}
	return w, nil
}

func (w wal) close() { _ = w.Close() } // It was only read, and may be nil.

func (w wal) readHeader() (h walHeader) {
	_, err := w.ReadAt(h[:], 0)
	isValid := binary.BigEndian.Uint32(h[:])&^1 == walMagic && h.add(checksum{}, h[:24]) == checksum(h[24:])
	if err != nil || !isValid || !isPageSize(h.pageSize()) {
		return walHeader{}
	}
	return h
}

// isIntact reports whether the frames that were read from a position on have not been overwritten.
func (w wal) isIntact(from walPosition) bool {
	if w.File == nil || from.end == 0 {
		return from.end == 0 && (w.File == nil || w.readHeader() == w.header)
	}
	var last [frameHeaderSize]byte
	_, err := w.ReadAt(last[:], from.end-from.header.pageSize()-frameHeaderSize)
	return err == nil && last == from.last && w.readHeader() == w.header
}

// read returns the commits that follow a position, at which the database had a size. It returns false if some are lost.
//
// A WAL that begins again overwrites its frames from the start, so the last ones of its previous use may still be
// there. They are known to be all only if the file goes on after them, because it may have been truncated.
func (w wal) read(from walPosition, size int64) (p pages, isComplete bool) {
	p = pages{frames: map[int64]int64{}, pageSize: w.header.pageSize(), size: size, position: from}
	if w.header == (walHeader{}) {
		return p, from.end == 0
	}
	if from.end != 0 && from.header != w.header {
		if !w.header.succeeds(from.header) || !w.isIntact(from) || !w.readFrames(&p, from, math.MaxInt64) {
			return p, false
		}
		from = walPosition{}
	}
	if from.end == 0 {
		from = walPosition{header: w.header, end: walHeaderSize}
		copy(from.last[16:], w.header[24:])
	}
	w.readFrames(&p, from, w.published)
	return p, true
}

// readFrames adds the commits from a position up to a limit. It reports whether the file goes on after the valid
// frames.
func (w wal) readFrames(p *pages, from walPosition, limit int64) (goesOn bool) {
	h, sum, uncommitted := from.header, checksum(from.last[16:]), map[int64]int64{}
	frame := make([]byte, frameHeaderSize+p.pageSize)
	in := bufio.NewReaderSize(io.NewSectionReader(w, from.end, math.MaxInt64-from.end), 64<<10)
	for end := from.end + int64(len(frame)); ; end += int64(len(frame)) {
		if _, err := io.ReadFull(in, frame); err != nil {
			return false
		}
		sum = h.add(h.add(sum, frame[:8]), frame[frameHeaderSize:])
		page, count := int64(binary.BigEndian.Uint32(frame)), int64(binary.BigEndian.Uint32(frame[4:]))
		if !bytes.Equal(frame[8:16], h.salt()) || sum != checksum(frame[16:]) || page == 0 {
			return true
		}
		if uncommitted[(page-1)*p.pageSize] = end - p.pageSize; count == 0 {
			continue
		}
		if p.hasMore = end > limit; p.hasMore {
			return true
		}
		maps.Copy(p.frames, uncommitted)
		clear(uncommitted)
		p.size, p.position = count*p.pageSize, walPosition{h, end, [frameHeaderSize]byte(frame)}
	}
}
