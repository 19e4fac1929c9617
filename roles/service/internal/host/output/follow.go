// Following an environment's output: a reader names the place up to which it has read.

package output

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// maxBacklog is how far a reader may fall behind, in bytes, before lines are skipped.
const maxBacklog = 1 << 20

// place names the output after so many bytes. Those count from the keeper's start, which the name has too.
func (o *Log) place(written int64) string {
	if o.begun == 0 {
		o.begun = time.Now().UnixNano()
	}
	return fmt.Sprintf("%d-%d", o.begun, written)
}

// Read returns the lines after a place, or else the last n, and the place that follows them.
func (o *Log) Read(n int, after string) (text, next string, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if after == "" {
		text, err = o.last(n)
		return text, o.place(o.written), err
	}
	var begun, from int64
	if _, err := fmt.Sscanf(after, "%d-%d", &begun, &from); err != nil || begun != o.begun || from < 0 || from > o.written {
		from = 0 // an earlier keeper has named the place
	}
	var rest []byte
	for _, file := range []string{o.file, o.older()} {
		part, err := readEnd(file, int(min(o.written-from, maxBacklog))-len(rest))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", "", err
		}
		rest = append(part, rest...)
	}
	if int64(len(rest)) < o.written-from {
		_, rest, _ = bytes.Cut(rest, []byte("\n"))
		text = fmt.Sprintf("== %d bytes of output were skipped\n", o.written-from-int64(len(rest)))
	}
	whole := bytes.LastIndexByte(rest[:min(len(rest), wire.MaxLogBytes-len(text))], '\n') + 1
	return text + strings.ToValidUTF8(string(rest[:whole]), "?"), o.place(o.written - int64(len(rest)-whole)), nil
}
