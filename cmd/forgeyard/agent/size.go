// This file defines a flag type for sizes in bytes.

package agent

import (
	"errors"
	"math"
	"strconv"

	"github.com/dustin/go-humanize"

	"github.com/forgeyard/forgeyard/transport/units"
)

// size is a flag value that holds a number of bytes, written with or without a unit.
type size int64

func (s *size) String() string { return units.Bytes(int64(*s)) }
func (s *size) Type() string   { return "size" }

func (s *size) Set(text string) error {
	if n, err := strconv.ParseInt(text, 0, 64); err == nil {
		*s = size(n)
		return nil
	}
	n, err := humanize.ParseBytes(text)
	if err != nil || n > math.MaxInt64 {
		return errors.New("give a number of bytes, or a size such as 500MB or 20GiB")
	}
	*s = size(n)
	return nil
}
