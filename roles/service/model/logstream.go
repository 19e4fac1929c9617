// This file defines the format in which the pages of a log are streamed. Their text is not encoded, because JSON would
// cost more than everything else that happens to a line.

package model

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"strings"
)

// MaxLogPage is the size of the largest text in a streamed page, in bytes.
const MaxLogPage = 1 << 20

// pageHeader is the line of JSON that precedes a page's text.
type pageHeader struct {
	HostLog
	Size int `json:"size"`
}

// WriteTo writes a page of a stream: a line of JSON with an empty text and the size of the text, and then the text.
func (h HostLog) WriteTo(w io.Writer) (int64, error) {
	text := h.Text
	h.Text = ""
	header, _ := json.Marshal(pageHeader{h, len(text)}) // Marshal cannot fail for strings and numbers.
	n, err := w.Write(append(header, '\n'))
	if err != nil {
		return int64(n), err
	}
	m, err := io.WriteString(w, text)
	return int64(n + m), err
}

// ReadLogPage reads what HostLog.WriteTo has written. The header must fit into the reader's buffer.
func ReadLogPage(r *bufio.Reader) (HostLog, error) {
	var header pageHeader
	line, err := r.ReadSlice('\n')
	if err == nil {
		err = json.Unmarshal(line, &header)
	}
	if err != nil {
		return HostLog{}, err
	}
	if header.Size < 0 || header.Size > MaxLogPage {
		return HostLog{}, fmt.Errorf("a page of a log has %d bytes", header.Size)
	}
	var text strings.Builder
	text.Grow(header.Size)
	for text.Len() < header.Size {
		part, err := r.Peek(min(header.Size-text.Len(), r.Size()))
		if err != nil {
			return HostLog{}, err
		}
		text.Write(part)
		_, _ = r.Discard(len(part)) // The bytes are in the buffer.
	}
	header.Text = text.String()
	return header.HostLog, nil
}
