// This file shows the progress of uploads: one line that is redrawn on a terminal, and a line every few seconds in the
// log of a CI job.

package releasefiles

import (
	"fmt"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

const (
	redrawInterval = 100 * time.Millisecond
	logInterval    = 5 * time.Second
)

// Meter counts the bytes of concurrent uploads and displays their progress. The expect method shows the display, and the erase method removes it.
type Meter struct {
	Out Output

	mu          sync.Mutex
	sent, total int64 // total is 0 while layers are being compressed
	visible     bool
	drawn       bool
	nextAt      time.Time
}

// Sent returns the number of bytes that have been uploaded.
func (m *Meter) Sent() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sent
}

func (m *Meter) onTerminal() bool { return m.Out.Terminal != nil }

// expect adds more bytes to the expected total. 0 means an unknown number.
func (m *Meter) expect(more int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.total, m.visible, m.nextAt = 0, !m.Out.Quiet, time.Now()
	if more > 0 {
		m.total = m.sent + more
	}
	if !m.onTerminal() {
		m.nextAt = m.nextAt.Add(logInterval)
	}
}

func (m *Meter) add(n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent += n
	if !m.visible || time.Now().Before(m.nextAt) {
		return
	}
	text := "uploading: " + shell.BytesText(m.sent)
	if m.total > 0 {
		text += fmt.Sprintf(" of %s (%d%%)", shell.BytesText(m.total), 100*m.sent/m.total)
	}
	if m.drawn = m.onTerminal(); m.drawn {
		m.nextAt = time.Now().Add(redrawInterval)
		_, _ = fmt.Fprint(m.Out.Terminal, "\r", text, shell.EraseBelow)
	} else {
		m.nextAt = time.Now().Add(logInterval)
		m.Out.Note("%s", text)
	}
}

func (m *Meter) erase() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clearLine()
	m.visible = false
}

// clearLine removes the meter from the terminal. The caller holds m.mu.
func (m *Meter) clearLine() {
	if m.drawn {
		_, _ = fmt.Fprint(m.Out.Terminal, "\r", shell.EraseBelow)
	}
	m.drawn = false
}
