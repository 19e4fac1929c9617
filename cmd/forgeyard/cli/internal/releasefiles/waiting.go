// This file tells the user when a daemon takes long to answer because it waits for the artifact store.

package releasefiles

import (
	"sync"
	"time"
)

const (
	firstNoticeAfter = 5 * time.Second
	noticeEvery      = 30 * time.Second
)

// Awaiting runs the given blocking function. Meanwhile, whenever the upload makes no progress for a while, it prints what the command is waiting for.
func (m *Meter) Awaiting(what string, wait func() error) error {
	done := make(chan struct{})
	var watching sync.WaitGroup
	defer watching.Wait()
	defer close(done)
	watching.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for sent, idle := m.Sent(), time.Duration(0); ; {
			select {
			case <-done:
				return
			case <-tick.C:
			}
			if idle += time.Second; m.Sent() != sent {
				sent, idle = m.Sent(), 0
			} else if idle%noticeEvery == firstNoticeAfter {
				m.note("waiting for " + what)
			}
		}
	})
	return wait()
}

// note replaces the progress line by a message. The progress line reappears when more bytes are sent.
func (m *Meter) note(text string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.Out.Quiet {
		m.clearLine()
		m.Out.Note("%s", text)
	}
}
