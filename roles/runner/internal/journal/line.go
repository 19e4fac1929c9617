// This file encodes the journal's lines. Each is a JSON object whose last field is the checksum of the object without
// that field.

package journal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/seal"
)

// ErrDirDamaged (FY-AGENT-001) means that a file in the agent's directory is corrupt.
var ErrDirDamaged = &cluster.Error{Kind: cluster.StorageFailure, Code: "FY-AGENT-001", Message: "the agent's directory is damaged",
	Hint: "keep a copy and restore the file, or start with an empty --dir: the agent's leases then expire and their jobs are retried; check the disk"}

// errNoChecksum means that a line without a checksum follows a line with one. Only Forgeyard versions before 0.1.0 wrote lines without checksums.
var errNoChecksum = errors.New("the line has no checksum")

const (
	lineSum    = `,"crc":"%08x"}`
	lineSumKey = `,"crc":"`
	lineSumLen = len(lineSumKey) + 8 + len(`"}`)
)

// EncodeLine encodes an entry as a journal line, including the newline.
func EncodeLine(e Entry) ([]byte, error) {
	b, err := json.Marshal(e)
	if err != nil {
		return nil, err
	}
	return append(addChecksum(b), '\n'), nil
}

// addChecksum appends the checksum field to a non-empty JSON object.
func addChecksum(object []byte) []byte {
	return fmt.Appendf(slices.Clone(object[:len(object)-1]), lineSum, seal.Sum(object))
}

// decodeLine decodes a line without its newline. The result hasChecksum is false for a line written by
// Forgeyard before 0.1.0, which wrote no checksums.
func decodeLine(line []byte) (e Entry, hasChecksum bool, err error) {
	if at := len(line) - lineSumLen; at > 0 && bytes.HasPrefix(line[at:], []byte(lineSumKey)) {
		hasChecksum = true
		if !bytes.Equal(line, addChecksum(append(slices.Clone(line[:at]), '}'))) {
			return e, hasChecksum, seal.ErrBroken
		}
	}
	err = json.Unmarshal(line, &e)
	return e, hasChecksum, err
}
