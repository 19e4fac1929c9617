// Package asynclog writes a process's log in the background, so that a full pipe, a paused terminal or a hung disk
// cannot block the process.
package asynclog

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

// queued is the capacity of the queue, in lines. Further lines are dropped.
const queued = 4096

// Writer queues lines and writes them in the background. It is safe for concurrent use.
type Writer struct {
	out   io.Writer
	lines chan line
	lost  atomic.Uint64
	said  func(lost uint64)
	end   sync.Once
}

// line is a queue entry. It is either a log line, or a flush marker whose channel is closed when the writer reaches it.
type line struct {
	text []byte
	mark chan struct{}
	last bool
}

// New starts a Writer that writes to out. If lines are dropped, it calls `lost` with their number once
// out accepts writes again. The callback may itself write to the log.
func New(out io.Writer, lost func(lines uint64)) *Writer {
	w := &Writer{out: out, lines: make(chan line, queued), said: lost}
	go w.run()
	return w
}

// Write queues one line or drops it. It never waits and never fails.
func (w *Writer) Write(text []byte) (int, error) {
	select {
	case w.lines <- line{text: append([]byte(nil), text...)}:
	default:
		w.lost.Add(1)
	}
	return len(text), nil
}

// Fd returns the underlying file descriptor, so that callers can detect a terminal. It is invalid if there is no
// underlying file.
func (w *Writer) Fd() uintptr {
	if f, ok := w.out.(interface{ Fd() uintptr }); ok {
		return f.Fd()
	}
	return ^uintptr(0)
}

// Read always returns io.EOF. It exists because terminal detection requires a readable file.
func (w *Writer) Read([]byte) (int, error) { return 0, io.EOF }

// Flush waits until all queued lines are written, or for at most the given duration.
func (w *Writer) Flush(bound time.Duration) { w.await(bound, false) }

// Close flushes the log. Later writes are discarded.
func (w *Writer) Close(bound time.Duration) {
	w.end.Do(func() { w.await(bound, true) })
}

func (w *Writer) await(bound time.Duration, last bool) {
	late := time.NewTimer(bound)
	defer late.Stop()
	mark := make(chan struct{})
	select {
	case w.lines <- line{mark: mark, last: last}:
	case <-late.C:
		return
	}
	select {
	case <-mark:
	case <-late.C:
	}
}

func (w *Writer) run() {
	for l := range w.lines {
		if l.mark != nil {
			close(l.mark)
			if l.last {
				return
			}
			continue
		}
		_, _ = w.out.Write(l.text) // There is nowhere to report an error.
		if n := w.lost.Load(); n > 0 && len(w.lines) < queued/2 {
			w.lost.Add(^(n - 1)) // This subtracts n.
			w.said(n)
		}
	}
}
