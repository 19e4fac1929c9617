// Package seal appends a checksum to a one-line file, so that corruption on disk is detected.
package seal

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
)

// ErrBroken is returned for a file whose content does not match its checksum.
var ErrBroken = errors.New("checksum mismatch")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Sum returns the CRC-32C of b, which detects every change that spans at most 32 bits.
func Sum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

// Add returns the file content for line, followed by its checksum. line must not contain a newline.
func Add(line []byte) []byte { return fmt.Appendf(nil, "%s\n%08x\n", line, Sum(line)) }

// Open verifies a file that holds a line of data and a checksum line, and returns the data. If the
// checksum line is missing, Open returns the data with sealed set to false, and the caller decides whether
// to accept it. That happens if the line was lost, or if a Forgeyard version before 0.1.0 wrote the file.
func Open(content []byte) (line []byte, sealed bool, err error) {
	line, rest, _ := bytes.Cut(content, []byte{'\n'})
	if len(rest) == 0 {
		return line, false, nil
	}
	if !bytes.Equal(content, Add(line)) {
		return nil, true, ErrBroken
	}
	return line, true, nil
}
