// This file reads and writes frames, which consist of a family, a version, a length and a payload. The length is
// checked before anything is allocated.

package transport

import (
	"encoding/binary"
	"errors"
	"io"
)

// headerSize is the size of a frame's header: family, version, 32-bit length.
const headerSize = 6

// growStep is the most memory that is allocated for a frame before any of its payload has arrived.
const growStep = 64 << 10

// appendFrame appends a frame to dst.
func appendFrame(dst []byte, fam Family, payload []byte) ([]byte, error) {
	if len(payload) > fam.MaxFrame() {
		return dst, CodeTooLarge.Because("a message of %d bytes is too large for %s traffic; the limit is %d", len(payload), fam, fam.MaxFrame())
	}
	dst = append(dst, byte(fam), familyVersion)
	dst = binary.BigEndian.AppendUint32(dst, uint32(len(payload)))
	return append(dst, payload...), nil
}

// readHeader reads and validates a frame's header. It returns io.EOF if the stream is closed before the first byte.
func readHeader(r io.Reader) (Family, int, error) {
	var h [headerSize]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return 0, 0, CodeMalformed.Because("the stream ended inside a frame header")
		}
		return 0, 0, err
	}
	fam := Family(h[0])
	rule, ok := fam.rule()
	if !ok {
		return fam, 0, CodeUnknownFamily.Because("family %d", h[0])
	}
	if h[1] != familyVersion {
		return fam, 0, CodeVersion.Because("%s traffic has protocol version %d; this binary supports version %d", fam, h[1], familyVersion)
	}
	n := binary.BigEndian.Uint32(h[2:])
	if uint64(n) > uint64(rule.maxFrame) {
		return fam, 0, CodeTooLarge.Because("a message of %d bytes is too large for %s traffic; the limit is %d", n, fam, rule.maxFrame)
	}
	return fam, int(n), nil
}

// readFrame reads one frame, which must belong to the given message family and have at most the given number of bytes.
func readFrame(r io.Reader, want Family, most int) ([]byte, error) {
	fam, n, err := readHeader(r)
	if err != nil {
		return nil, err
	}
	if fam != want {
		return nil, CodeWrongFamily.Because("a frame of %s traffic arrived on a stream for %s traffic", fam, want)
	}
	if n > most {
		return nil, CodeTooLarge.Because("the frame has %d bytes; the limit here is %d", n, most)
	}
	return readPayload(r, n)
}

// readPayload reads n bytes. Its buffer grows only as data arrives, so a peer that merely claims a large length costs
// at most growStep bytes.
func readPayload(r io.Reader, n int) ([]byte, error) {
	buf := make([]byte, 0, min(n, growStep))
	for len(buf) < n {
		if len(buf) == cap(buf) {
			grown := make([]byte, len(buf), min(n, 4*cap(buf)))
			copy(grown, buf)
			buf = grown
		}
		part := buf[len(buf):cap(buf)]
		if _, err := io.ReadFull(r, part); err != nil {
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				return nil, CodeMalformed.Because("the stream ended after %d of %d bytes of a frame", len(buf), n)
			}
			return nil, err
		}
		buf = buf[:len(buf)+len(part)]
	}
	return buf, nil
}
