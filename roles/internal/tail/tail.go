// Package tail keeps the end of a stream of output in bounded memory.
package tail

import "sync"

// Buffer keeps the last bytes written to it and counts all of them, so that a
// flood of output costs neither memory nor a slow reader.
type Buffer struct {
	mu    sync.Mutex
	limit int
	buf   []byte // at most 2*limit, so that trimming is rare
	total int64
}

// New returns a buffer that keeps limit bytes.
func New(limit int) *Buffer { return &Buffer{limit: limit} }

func (t *Buffer) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := len(p)
	t.total += int64(n)
	if n > t.limit {
		p = p[n-t.limit:]
	}
	if len(t.buf)+len(p) > 2*t.limit {
		keep := t.buf[max(0, len(t.buf)-t.limit):]
		t.buf = append(t.buf[:0], keep...)
	}
	t.buf = append(t.buf, p...)
	return n, nil
}

// Bytes returns a copy of the last limit bytes.
func (t *Buffer) Bytes() []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append([]byte(nil), t.buf[max(0, len(t.buf)-t.limit):]...)
}

// Total is how many bytes were ever written.
func (t *Buffer) Total() int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total
}
